// Follows the versions of this page. It changes only what differs, so focus, scrolling and input stay.

const RETRY_MS = 2000;

const pause = /** @type {HTMLElement} */ (document.getElementById("pause"));
const banner = /** @type {HTMLElement} */ (document.getElementById("banner"));

/** @type {EventSource | undefined} */
let source;
let isPaused = false;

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

// A browser has only six connections to a server, so hidden pages give theirs up.
function connect() {
  source?.close();
  if (isPaused || document.hidden) return;
  source = new EventSource(location.href);
  source.onmessage = ({ data }) => {
    const next = new DOMParser().parseFromString(data, "text/html");
    document.title = next.title;
    update(document.body, next.body);
  };
  source.onerror = () => {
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
document.addEventListener("visibilitychange", connect);
connect();
