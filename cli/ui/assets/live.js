// Follows the versions of this page. It changes only what differs, so focus, scrolling and input stay.

const RETRY_MS = 2000;

// For this long after a movement of the pointer, the page stays as it is, so that a click hits what it was aimed at.
const AIM_MS = 1000;
// A pointer that keeps moving delays a version only for this long.
const DELAY_MAX_MS = 5000;

const pause = /** @type {HTMLElement} */ (document.getElementById("pause"));
const banner = /** @type {HTMLElement} */ (document.getElementById("banner"));

/** @type {EventSource | undefined} */
let source;
let isPaused = false;
let movedAt = Number.NEGATIVE_INFINITY;
/** @type {{ html: string, since: number } | undefined} */
let waiting;

/** @param {Node} node */
function key(node) {
  return `${node.nodeName}#${node instanceof Element ? node.id : ""}`;
}

/**
 * Makes a node equal to its next version.
 * @param {Node} node
 * @param {Node} next
 */
function update(node, next) {
  if (node === pause || node.isEqualNode(next)) return;
  if (!(node instanceof Element && next instanceof Element)) {
    node.nodeValue = next.nodeValue;
    return;
  }
  for (const name of node.getAttributeNames()) {
    if (!next.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
  const rest = [...node.childNodes];
  for (const child of [...next.childNodes]) {
    const index = rest.findIndex((old) => key(old) === key(child));
    const passed = rest.splice(0, index + 1);
    const match = passed.pop();
    for (const old of passed) old.remove();
    if (match) update(match, child);
    else node.insertBefore(child, rest[0] ?? null);
  }
  for (const old of rest) old.remove();
}

/** Shows the waiting version once the pointer rests. */
function showWaiting() {
  if (!waiting) return;
  const delay = Math.min(movedAt + AIM_MS, waiting.since + DELAY_MAX_MS) - performance.now();
  if (delay > 0) {
    setTimeout(showWaiting, delay);
    return;
  }
  const next = new DOMParser().parseFromString(waiting.html, "text/html");
  waiting = undefined;
  document.title = next.title;
  update(document.body, next.body);
}

// A browser has only six connections to a server, so hidden pages give theirs up.
function connect() {
  source?.close();
  waiting = undefined;
  if (isPaused || document.hidden) return;
  source = new EventSource(location.href);
  source.onmessage = ({ data }) => {
    waiting = { html: data, since: waiting?.since ?? performance.now() };
    showWaiting();
  };
  source.onerror = () => {
    waiting = undefined;
    banner.textContent = "This page is not live. If the dashboard has ended, run swarmctl ui and open its new address.";
    source?.close();
    setTimeout(connect, RETRY_MS);
  };
}

pause.hidden = false;
pause.onclick = () => {
  isPaused = !isPaused;
  pause.textContent = isPaused ? "Unfreeze page" : "Freeze page";
  pause.classList.toggle("primary", isPaused);
  connect();
};
document.addEventListener("pointermove", () => {
  movedAt = performance.now();
});
document.addEventListener("visibilitychange", connect);
connect();
