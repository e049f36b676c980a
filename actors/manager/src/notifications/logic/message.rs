//! The text of a message. Slack, Mattermost and Discord have different markups, but all show a span between backticks as it
//! is, without mentions or formatting. So all text that can come from users stands in such spans.

use actors_state::{raft::GroupStatus, store::View};
use problems::effects_text;
use protocol::{
    swarm::{Notice, notice::Change, problem_subject::Kind},
    workload::utc,
};

/// Discord refuses more than 2,000 characters. This leaves room for the last two lines.
const MESSAGE_BYTES_MAX: usize = 1_750;

/// The longest spans. With them, a single notice always fits.
const NAME_BYTES_MAX: usize = 100;
const TEXT_BYTES_MAX: usize = 500;

/// Returns the name of this manager, by which a reader tells the messages of several clusters apart.
pub fn sender(view: &View, group: &GroupStatus) -> String {
    let node_id = group.member(group.raft_id).map_or("", |member| &member.node_id);
    view.node_name(node_id).to_owned()
}

/// Returns the message that tests a new URL.
pub fn greeting(sender: &str) -> String {
    let name = span(sender, NAME_BYTES_MAX);
    format!("This is a test. The cluster that {name} leads will report its problems here.")
}

/// Describes as many notices as fit, and counts the others. If they are many, most get only their first line.
pub(in crate::notifications) fn of_notices(sender: &str, notices: &[Notice]) -> String {
    let mut paragraphs = Vec::from_iter(notices.iter().map(describe));

    if size(&paragraphs) > MESSAGE_BYTES_MAX {
        for paragraph in &mut paragraphs[1..] {
            paragraph.truncate(paragraph.find('\n').unwrap_or(paragraph.len()));
        }
    }
    while size(&paragraphs) > MESSAGE_BYTES_MAX {
        paragraphs.pop();
    }

    let skipped: u64 = notices.iter().map(|notice| notice.skipped).sum();
    let others = (notices.len() - paragraphs.len()) as u64 + skipped;
    if others > 0 {
        paragraphs.push(format!("Further changes: {others}. Run `swarmctl cluster status`."));
    }

    paragraphs.push(format!("Sent by {}, the present leader.", span(sender, NAME_BYTES_MAX)));
    paragraphs.join("\n\n")
}

fn size(paragraphs: &[String]) -> usize {
    paragraphs.iter().map(|paragraph| paragraph.len() + "\n\n".len()).sum()
}

fn describe(notice: &Notice) -> String {
    let problem = notice.problem.clone().unwrap_or_default();
    let subject = problem.subject.clone().unwrap_or_default();
    let condition = &problem.condition;
    let time = utc(notice.at);

    let object = if subject.kind() == Kind::Cluster {
        "the cluster".to_owned()
    } else {
        let kind = subject.kind().as_str_name().to_lowercase();
        format!("{kind} {}", span(&subject.name, NAME_BYTES_MAX))
    };
    let heading = match notice.change() {
        Change::Begun => "Problem",
        Change::Eased => "Improved, but not resolved",
        Change::Ended => return format!("Resolved: {object} (was: {condition}), as of {time}"),
    };

    let mut lines = vec![format!("{heading}: {object}: {condition}, as of {time}")];
    if !problem.reason.is_empty() {
        lines.push(format!("Cause: {}", span(&problem.reason, TEXT_BYTES_MAX)));
    }
    if !problem.effects.is_empty() {
        lines.push(format!("Affected: {}", span(&effects_text(&problem), TEXT_BYTES_MAX)));
    }
    lines.push(format!("What to do: {}", problem.remedy));
    lines.join("\n")
}

/// Puts a text between backticks. It replaces the signs that would end the span, and the angle brackets in which Slack
/// and Mattermost look for mentions and links even there.
fn span(text: &str, bytes_max: usize) -> String {
    let harmless = text.chars().map(|sign| match sign {
        '`' => '\'',
        '<' => '‹',
        '>' => '›',
        _ if sign.is_control() || sign.is_whitespace() => ' ',
        _ => sign,
    });

    let mut inner = String::from_iter(harmless);
    inner.truncate(inner.floor_char_boundary(bytes_max));

    let inner = inner.trim();
    format!("`{}`", if inner.is_empty() { "-" } else { inner })
}
