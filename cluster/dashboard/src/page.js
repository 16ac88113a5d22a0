'use strict';
// Keeps the page current: the member sends the parts that have changed, and `replace` puts them in place. Also shows actions as
// dialogs, and the values of graphs under the pointer. All texts and decisions come from the member.

const RETRY_MS = 2000;
const TYPING_MS = 150;
// The member sends an event at least every five seconds.
const SILENCE_MS = 12000;

const connection = document.getElementById('connection');
const dialog = document.getElementById('dialog');
const tooltip = document.getElementById('tooltip');
// Actions open in a dialog, or fill a page of their own in a new tab.
const place = dialog ?? document.getElementById('action');
let events, retry, typing, newest = 0, previews = 0, isSending = false;

function parse(html) {
  const template = document.createElement('template');
  template.innerHTML = html;
  return template.content;
}

// Makes the children of `parent` equal to those of `next`. Keeps elements that are still there, and with them the focus, the
// selection and what was typed.
function replace(parent, next) {
  const ids = new Set([...next.children].map(child => child.id));
  for (const child of [...parent.children]) if (child.id && !ids.has(child.id)) child.remove();
  let at = parent.firstChild;
  for (const child of [...next.childNodes]) {
    const known = child.id && [...parent.children].find(element => element.id === child.id);
    if (known && known !== at) {
      parent.insertBefore(known, at);
      at = known;
    }
    const isSame = at && at.nodeName === child.nodeName && (at.id || '') === (child.id || '');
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
    // Its effect may have changed. A message about a failed request stays.
    if (dialog.open && !isSending && previews === 0 && !dialog.querySelector('output')?.textContent) showAgain();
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

// An EventSource does not retry after an error status. Loads the page again if the viewer must log in or the view is gone.
async function explain() {
  const answer = await fetch(location.href).catch(() => null);
  if (answer && [401, 403, 404].includes(answer.status)) location.reload();
  else connect();
}

// Shows an action. Ignores an answer that a later request has replaced.
async function show(url, options) {
  const number = ++newest;
  previews++;
  const text = await fetch(url, options).then(answer => answer.text()).catch(() => null);
  previews--;
  if (number !== newest) return;
  if (text === null) {
    if (connection) connection.hidden = false;
    return;
  }

  const page = new DOMParser().parseFromString(text, 'text/html');
  const action = page.getElementById('action');
  const form = place.querySelector('form[data-fields]');
  if (action || !form) {
    replace(place, action ?? page.querySelector('main') ?? page.body);
  } else {
    // An error must not take away what was typed.
    while (form.nextSibling) form.nextSibling.remove();
    const message = page.querySelector('main > .bad')?.textContent ?? page.querySelector('p')?.textContent ?? text;
    form.after(Object.assign(document.createElement('p'), { className: 'bad', role: 'alert', textContent: message }));
  }
  if (dialog && !dialog.open) dialog.showModal();
}

// Shows the action of the dialog with the present values of its fields.
function showAgain() {
  const form = place.querySelector('form[data-fields]');
  clearTimeout(typing);
  if (form) typing = setTimeout(() => preview(form), TYPING_MS);
}

// Fields go in the body, because a configuration value may be long or secret.
function preview(form) {
  const body = JSON.stringify(Object.fromEntries(new FormData(form)));
  return show(form.action, { method: 'POST', headers: { 'content-type': 'application/json' }, body });
}

// Enter in a field leads to the button that confirms.
async function confirmSoon(form) {
  clearTimeout(typing);
  await preview(form);
  place.querySelector('form[data-body] [type=submit]')?.focus();
}

// The API's messages are in English. Pages in another language have a headline for each error code.
function showError(output, code, message) {
  const headline = JSON.parse(document.body.dataset.errors ?? '{}')[code];
  if (headline) output.replaceChildren(headline, ' ', Object.assign(document.createElement('small'), { lang: 'en', textContent: message }));
  else output.textContent = message;
}

// Replaces the error of an editor with the new diff and the box that allows overwriting. Other actions keep their error.
function showConflict() {
  const form = place?.querySelector('form[data-fields]');
  if (form?.elements['opened-at'] && (!dialog || dialog.open)) preview(form);
}

async function send(form) {
  const button = form.querySelector('[type=submit]');
  const output = form.querySelector('output');
  // The empty reason tells the audit log that an operator acts, not a service.
  const headers = { 'content-type': 'application/json', 'x-kenger-page': '1', 'x-kenger-reason': '' };
  if (form.elements.token) headers['x-api-token'] = form.elements.token.value.trim();
  button.disabled = isSending = true;
  newest++;
  try {
    const answer = await fetch(form.dataset.send, { method: 'POST', headers, body: form.dataset.body });
    const { error, message } = await answer.json();
    if (!answer.ok) showError(output, error, message);
    else if (dialog?.open) dialog.close();
    else if (form.dataset.then) location.href = form.dataset.then;
    else location.reload();
    if (error === 'revision_mismatch') showConflict();
  } catch {
    output.textContent = document.body.dataset.lost;
  }
  button.disabled = isSending = false;
}

document.addEventListener('click', event => {
  const link = event.target.closest('a');
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return;
  if (link.dataset.language) {
    document.cookie = `kenger_language=${link.dataset.language}; path=/ui/; max-age=31536000; samesite=lax`;
    location.reload();
  } else if ('dialog' in link.dataset && dialog) {
    dialog.replaceChildren();
    show(link.href);
  } else if ('close' in link.dataset && dialog?.open) {
    dialog.close();
  } else {
    return;
  }
  event.preventDefault();
});

document.addEventListener('input', event => {
  if (!event.target.closest('form[data-fields]')) return;
  // The shown request belongs to the old values.
  newest++;
  place.querySelectorAll('form[data-body] [type=submit]').forEach(button => { button.disabled = true; });
  showAgain();
});

document.addEventListener('submit', event => {
  const { send: path, fields } = event.target.dataset;
  if (path || fields !== undefined) event.preventDefault();
  if (path) send(event.target);
  else if (fields !== undefined) confirmSoon(event.target);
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

dialog?.addEventListener('close', () => {
  clearTimeout(typing);
  newest++;
});

// `kenger dev` prints a link with a token. Browsers send this part of an address to no server.
function logInByLink() {
  const token = new URLSearchParams(location.hash.slice(1)).get('token');
  if (!token) return;
  history.replaceState(null, '', location.pathname + location.search);
  const login = document.querySelector('form[data-send="/ui/login"]');
  if (!login) return;
  login.elements.token.value = token;
  login.requestSubmit();
}

window.addEventListener('hashchange', logInByLink);
logInByLink();
connect();
