// Keeps the page current: the member sends the parts that have changed, and `replace` puts them in place. Also shows the values of
// graphs under the pointer. All texts and decisions come from the member.

const RETRY_MS = 2000;
// The member sends an event at least every five seconds.
const SILENCE_MS = 12000;
const RESULTS_MIN_PX = 300;

const connection = document.getElementById('connection');
const tooltip = document.getElementById('tooltip');
const tokenOffer = document.getElementById('token-offer');
let events, retry;

function parse(html) {
  const template = document.createElement('template');
  template.innerHTML = html;
  showLocalTimes(template.content);
  return template.content;
}

function showLocalTimes(root) {
  for (const time of root.querySelectorAll('time.clock')) {
    // Swedish has the format of ISO 8601, with a space before the time.
    time.textContent = new Date(time.dateTime).toLocaleString('sv', { timeZoneName: 'shortOffset' }).replace('GMT', 'UTC');
  }
}

// Identifies an element among its siblings. A link never becomes another one, because it may have the focus.
function keyOf(node) {
  return node.id || (node.nodeName === 'A' && node.getAttribute('href')) || '';
}

// Makes the children of `parent` equal to those of `next`. Keeps elements that are still there, and with them the focus, the
// selection and what was typed.
function replace(parent, next) {
  const keys = new Set([...next.children].map(keyOf));
  for (const child of [...parent.children]) if (keyOf(child) && !keys.has(keyOf(child))) child.remove();
  let at = parent.firstChild;
  for (const child of [...next.childNodes]) {
    const key = keyOf(child);
    let known = key && at;
    while (known && keyOf(known) !== key) known = known.nextSibling;
    if (known && known !== at) {
      // An element loses the focus when it moves.
      const focused = document.activeElement;
      parent.insertBefore(known, at);
      if (known.contains(focused)) focused.focus({ preventScroll: true });
      at = known;
    }
    const isSame = at && at.nodeName === child.nodeName && keyOf(at) === key;
    if (!isSame) {
      parent.insertBefore(child, at);
      continue;
    }
    if (at.nodeType === Node.ELEMENT_NODE) {
      // The viewer opens and closes `details`.
      for (const { name } of [...at.attributes]) if (name !== 'open' && !child.hasAttribute(name)) at.removeAttribute(name);
      for (const { name, value } of child.attributes) if (at.getAttribute(name) !== value) at.setAttribute(name, value);
      replace(at, child);
    } else if (at.data !== child.data) {
      at.data = child.data;
    }
    at = at.nextSibling;
  }
  while (at) {
    const following = at.nextSibling;
    at.remove();
    at = following;
  }
}

// A hidden tab needs no events. Browsers open only six connections to a host, so it would block others.
function connect() {
  clearTimeout(retry);
  events?.close();
  if (document.hidden || !connection) return;
  events = new EventSource(location.href);
  retry = setTimeout(reconnect, SILENCE_MS);
  events.onmessage = event => {
    connection.hidden = true;
    clearTimeout(retry);
    retry = setTimeout(reconnect, SILENCE_MS);
    for (const [id, html] of Object.entries(JSON.parse(event.data))) {
      const part = document.getElementById(id);
      if (part) replace(part, parse(html));
    }
    refreshDialog();
  };
  events.onerror = () => {
    connection.hidden = false;
    if (events.readyState !== EventSource.CLOSED) return;
    clearTimeout(retry);
    retry = setTimeout(explain, RETRY_MS);
  };
}

function reconnect() {
  connection.hidden = false;
  connect();
}

// An EventSource does not retry after an error status. Loads the page again if the viewer must log in or the view is gone,
// but not while that would lose a draft.
async function explain() {
  const answer = await fetch(location.href).catch(() => null);
  if (!answer || ![401, 403, 404].includes(answer.status)) {
    connect();
  } else if (hasDraft()) {
    refreshDialog();
    retry = setTimeout(explain, RETRY_MS);
  } else {
    location.reload();
  }
}

document.addEventListener('click', event => {
  const language = event.target.closest('a')?.dataset.language;
  if (!language) return;
  event.preventDefault();
  document.cookie = `kenger_language=${language}; path=/ui/; max-age=31536000; samesite=lax`;
  location.reload();
});

// Shows the values of one interval of a graph; without one, hides them.
function describe(interval) {
  if (!tooltip) return;
  document.querySelector('.interval[aria-current]')?.removeAttribute('aria-current');
  tooltip.hidden = !interval;
  if (!interval) return;

  interval.setAttribute('aria-current', 'true');
  const time = new Date(Number(interval.dataset.at)).toLocaleTimeString(document.documentElement.lang);
  tooltip.textContent = `${time}\n${interval.dataset.values}`;
  const { left, right, top } = interval.getBoundingClientRect();
  const fits = right + tooltip.offsetWidth < document.documentElement.clientWidth;
  tooltip.style.left = `${scrollX + Math.max(0, fits ? right : left - tooltip.offsetWidth)}px`;
  tooltip.style.top = `${scrollY + top}px`;
}

document.addEventListener('pointerover', event => describe(event.target.closest('.interval')));
document.addEventListener('focusout', () => describe(null));

document.addEventListener('keydown', event => {
  const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  if (!step || !event.target.matches('.graph')) return;
  const intervals = [...event.target.querySelectorAll('.interval')];
  const index = intervals.findIndex(interval => interval.hasAttribute('aria-current'));
  describe(index < 0 ? intervals.at(-1) : intervals[index + step] ?? intervals[index]);
  event.preventDefault();
});

document.addEventListener('visibilitychange', connect);
// On a phone, the navigation scrolls.
document.querySelector('.tabs [aria-current]')?.scrollIntoView({ block: 'nearest', inline: 'center' });

// Results can begin below alerts, graphs or other lists. They need room for their heading and first rows.
const requested = document.querySelector('[data-requested]');
if (!location.hash && requested?.getBoundingClientRect().top > innerHeight - RESULTS_MIN_PX) requested.scrollIntoView();

// `kenger dev` prints a link with a token. Browsers send this part of an address to no server.
function logInByLink() {
  const token = new URLSearchParams(location.hash.slice(1)).get('token');
  if (!token) return;
  history.replaceState(null, '', location.pathname + location.search);
  const login = tokenOffer ?? document.querySelector(LOGIN);
  if (!login) return;
  login.elements.token.value = token;
  if (login === tokenOffer) {
    login.hidden = false;
    login.scrollIntoView({ block: 'nearest' });
  } else {
    login.requestSubmit();
  }
}

tokenOffer?.addEventListener('reset', () => {
  tokenOffer.hidden = true;
  tokenOffer.elements.token.value = '';
});

window.addEventListener('hashchange', logInByLink);
logInByLink();
showLocalTimes(document);
connect();
