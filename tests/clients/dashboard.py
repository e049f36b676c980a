"""Uses the dashboard of three managers in Chromium.

Usage: dashboard.py URL SWARMCTL LEADER_PID FOLLOWER_PID. The dashboard is connected to the remaining manager.
"""

import os
import shlex
import shutil
import signal
import subprocess
import sys

from playwright.sync_api import Browser, Page, expect, sync_playwright

URL, SWARMCTL, LEADER, FOLLOWER = sys.argv[1:]
BASE = URL.split("/?")[0]
MARKUP = "<marquee>text</marquee>"
STACK = f"""
services:
  web:
    image: host
    command: sh -c 'echo "{MARKUP} $$TOKEN"; exec sleep 103411'
    environment: [PASSWORD=planted, TOKEN=SWMTKN-1-planted]
    deploy:
      replicas: 2
      resources: {{reservations: {{memory: 64M}}}}
      update_config: {{failure_action: rollback, monitor: 2s}}
      rollback_config: {{parallelism: 0, monitor: 1s}}
  db:
    image: host
    command: sleep 103412
    deploy: {{placement: {{constraints: [node.labels.disk == ssd]}}}}
"""


def swarmctl(line: str, stdin: str = "") -> str:
    return subprocess.check_output([SWARMCTL, *shlex.split(line)], input=stdin, text=True)


def shows(page: Page, part: str, text: str) -> None:
    expect(page.locator(part)).to_contain_text(text)


def act(page: Page, action: str, plan: str) -> None:
    page.locator(".title").get_by_text(action, exact=True).press("Enter")
    shows(page, "main", plan)
    page.get_by_role("button", name="Confirm").press("Enter")


def deploy(page: Page) -> None:
    page.goto(URL)
    shows(page, "main", "No services yet")
    page.keyboard.press("Tab")
    expect(page.get_by_text("Skip to the content")).to_be_focused()
    swarmctl("stack deploy -c - shop", STACK)
    swarmctl("network create -d overlay backend")
    swarmctl("service create --name api --replicas 0 --network backend -p 18341:80 api")
    swarmctl(f"node update m1 --label-add zone={MARKUP}")
    shows(page, "#needs-attention", "shop_db")
    shows(page, "#stacks", "shop")
    shows(page, "#totals", "quorum is 2")
    page.locator("#needs-attention").get_by_role("link", name="shop_db").click()
    shows(page, "#what-does-not-run", "node.labels.disk")


def follow_failed_update(page: Page) -> None:
    page.goto(f"{BASE}/services/shop_web")
    shows(page, "#logs", f"{MARKUP} (hidden)")
    shows(page, "#usage", "peak")
    page.get_by_label("Replicas").fill("3")
    swarmctl("service update shop_web --command /missing --env-add PASSWORD=planted2")
    shows(page, "#update", "rolled back")
    shows(page, "#history", "PASSWORD=(hidden)")
    # A reload would have lost both.
    expect(page.get_by_label("Replicas")).to_have_value("3")
    expect(page.get_by_label("Replicas")).to_be_focused()


def use_actions(page: Page) -> None:
    act(page, "Scale", "create")
    shows(page, ".facts", "3/3 running")
    page.get_by_role("link", name="Restart").click()
    shows(page, "main", "dry run")
    swarmctl("service update shop_web --update-delay 1h")
    page.get_by_role("button", name="Confirm").click()
    shows(page, "main", "has changed since the dry run")
    page.goto(f"{BASE}/services/shop_web")
    act(page, "Restart", "replaced 1 at a time")
    shows(page, "#update", "1 of 3")
    act(page, "Pause update", "2 tasks will keep")
    act(page, "Resume update", "will be replaced")
    shows(page, "#update", "updating")
    act(page, "Roll back", "force_update")
    shows(page, "#update", "rolled back")
    page.goto(f"{BASE}/nodes/m1")
    act(page, "Drain", "no new tasks")
    act(page, "Activate", "from drain to active")
    shows(page, "#conditions", "active")


def aim_while_the_page_changes(browser: Browser, witness: Page) -> None:
    witness.goto(f"{BASE}/nodes/m1")
    page = browser.new_page()
    page.clock.install(time=0)
    page.goto(URL)
    page.goto(witness.url)
    page.clock.pause_at(3600)

    page.mouse.move(10, 10)
    swarmctl("node update m1 --label-add aimed=yes")
    shows(witness, "main", "aimed")
    page.wait_for_timeout(1000)
    expect(page.locator("main")).not_to_contain_text("aimed")

    page.clock.resume()
    shows(page, "main", "aimed")
    page.close()


def read_on_a_phone_without_scripts(browser: Browser) -> None:
    page = browser.new_page(java_script_enabled=False, color_scheme="dark", viewport={"width": 375, "height": 700})
    page.goto(URL)
    expect(page.locator("body")).to_have_css("background-color", "rgb(16, 18, 25)")
    for path, part, text in [
        ("/", "#services", "shop_web"),
        ("/nodes?group=zone", "main > h2 >> nth=0", f"zone = {MARKUP}"),
        ("/nodes", "main", "shop_web.3"),
        ("/nodes/m1", "#conditions", MARKUP),
        ("/services/shop_web", "#tasks", "shop_web.3"),
        ("/stacks/shop", "#services", "shop_db"),
        ("/secrets", "h1", "Secrets and configs"),
        ("/networks", "svg", "api is in backend18341/tcp"),
        ("/events?kind=service&search=password", "tbody tr >> nth=0", "PASSWORD=(hidden)"),
        ("/actors", "#supervision-tree", "service-monitor"),
        ("/actors", "#raft-group", "leader"),
    ]:
        page.goto(BASE + path)
        shows(page, part, text)
        assert "planted" not in page.content(), path
        assert page.evaluate("document.documentElement.scrollWidth") <= 375, path

    swarmctl("stack deploy -c - shop", STACK)
    links = page.get_by_role("link", name="Restore")
    # Without scripts, the page shows the new revision only after a reload.
    for _attempt in range(120):
        page.goto(f"{BASE}/stacks/shop")
        if links.count() > 0:
            break
        page.wait_for_timeout(500)
    restore = links.first.bounding_box()
    assert restore and restore["x"] + restore["width"] <= 375, restore


def lose_leader(page: Page) -> None:
    page.goto(f"{BASE}/events?search=shop_db")
    os.kill(int(FOLLOWER), signal.SIGSTOP)
    os.kill(int(LEADER), signal.SIGKILL)
    shows(page, "#banner", "no leader")
    os.kill(int(FOLLOWER), signal.SIGCONT)
    expect(page.locator("#banner")).to_be_empty()
    swarmctl("service rm shop_db")
    shows(page, "main", "removed")
    page.goto(BASE)
    shows(page, "#needs-attention", "it is a manager")


def main() -> None:
    expect.set_options(timeout=60_000)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        page = browser.new_page()
        page.set_default_timeout(60_000)
        messages: list[str] = []
        page.on("pageerror", lambda error: messages.append(str(error)))
        page.on("console", lambda message: messages.append(message.text))
        deploy(page)
        follow_failed_update(page)
        use_actions(page)
        aim_while_the_page_changes(browser, page)
        read_on_a_phone_without_scripts(browser)
        lose_leader(page)
        # The console also has every violation of the content security policy.
        assert all("409" in message for message in messages), messages


if __name__ == "__main__":
    main()
