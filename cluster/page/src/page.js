'use strict';
// Keeps the page current: the member sends the parts that have changed, and `replace` puts them in place. Also shows actions as
// dialogs. All texts and decisions come from the member.

const RETRY_MS = 2000;
const TYPING_MS = 150;
// The member sends an event at least every five seconds.
const SILENCE_MS = 12000;

const connection = document.getElementById('connection');
const dialog = document.getElementById('dialog');
// Actions open in a dialog, or fill a page of their own in a new tab.
const place = dialog ?? document.querySelector('main');
let events, retry, typing, newest = 0, isSending = false;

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
      for (const { name } of [...at.attributes]) if (!child.hasAttribute(name)) at.removeAttribute(name);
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
    if (dialog.open && !isSending && !dialog.querySelector('output')?.textContent) showAgain();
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
async function show(url) {
  const number = ++newest;
  const text = await fetch(url).then(answer => answer.text()).catch(() => null);
  if (number !== newest) return;
  if (text === null) {
    if (connection) connection.hidden = false;
    return;
  }
  replace(place, new DOMParser().parseFromString(text, 'text/html').querySelector('main'));
  if (dialog && !dialog.open) dialog.showModal();
}

// Shows the action of the dialog with the present values of its fields.
function showAgain() {
  const form = place.querySelector('form[data-fields]');
  clearTimeout(typing);
  if (form) typing = setTimeout(() => show(addressOf(form)), TYPING_MS);
}

function addressOf(form) {
  return `${form.action}?${new URLSearchParams(new FormData(form))}`;
}

// Enter in a field leads to the button that confirms.
async function confirmSoon(form) {
  clearTimeout(typing);
  await show(addressOf(form));
  place.querySelector('form[data-body] [type=submit]')?.focus();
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
    const { message } = await answer.json();
    if (!answer.ok) output.textContent = message;
    else if (dialog?.open) dialog.close();
    else if (form.dataset.then) location.href = form.dataset.then;
    else location.reload();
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

document.addEventListener('visibilitychange', connect);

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
