'use strict';
// Shows actions as dialogs, and sends the confirmed request. The member renders the dialog again after each change of a field.
// What the viewer types exists only in the form, never in the browser's storage.

const TYPING_MS = 150;
const LOGIN = 'form[data-send="/ui/login"]:not(#token-offer)';

const dialog = document.getElementById('dialog');
// Actions open in a dialog, or fill a page of their own in a new tab.
const place = dialog ?? document.getElementById('action');
const texts = document.body.dataset;
let typing, newest = 0, previews = 0, isSending = false;
// The texts of the fields when the action was opened, by name.
let opened = typedTexts();
// The viewer has logged in from a dialog, perhaps with other rights than the page shows.
let isPageOutdated = false;
// The last password of the open dialog, and the promise of its hash. Each hash has another salt, and would change the command.
let hashed;

function fieldsForm() {
  return place?.querySelector('form[data-fields]');
}

function confirmButton() {
  return place.querySelector('form.actions [type=submit]');
}

function typedTexts() {
  const fields = fieldsForm()?.querySelectorAll('textarea, input:not([type=hidden], [type=checkbox])') ?? [];
  return new Map([...fields].map(field => [field.name, field.value]));
}

function hasDraft() {
  return (!dialog || dialog.open) && [...typedTexts()].some(([name, text]) => text !== (opened.get(name) ?? ''));
}

function mayDiscard() {
  return !hasDraft() || confirm(texts.discard);
}

// Shows an action, and returns true if it could. Ignores a response that a later request has replaced.
async function show(url, options) {
  const number = ++newest;
  previews++;
  const response = await fetch(url, options).catch(() => null);
  const text = await response?.text().catch(() => null) ?? null;
  previews--;
  if (number !== newest) return false;

  const isOpening = !fieldsForm();
  const page = new DOMParser().parseFromString(text ?? '', 'text/html');
  const action = page.getElementById('action');
  const content = action ?? (isOpening ? page.querySelector('main') : null);
  if (content) replace(place, content);
  else if (page.querySelector(LOGIN)) askForLogin(page.querySelector(LOGIN));
  else showFailure(page.querySelector('main > .bad') ?? failureMessage(text));

  if (isOpening) opened = typedTexts();
  if (dialog && !dialog.open) dialog.showModal();
  return !!action;
}

// Describes a response that is not a page, such as a gateway's error. `text` is null if there was none.
function failureMessage(text) {
  try {
    const { error, message } = JSON.parse(text);
    return errorMessage(error, message ?? texts.unavailable);
  } catch {
    return errorMessage(null, texts.unavailable);
  }
}

function errorMessage(code, message) {
  const element = Object.assign(document.createElement('p'), { className: 'bad', role: 'alert' });
  showError(element, code, message);
  return element;
}

// The API's messages are in English. Pages in another language have a headline for each error code.
function showError(output, code, message) {
  const headline = JSON.parse(texts.errors ?? '{}')[code];
  if (headline) output.replaceChildren(headline, ' ', Object.assign(document.createElement('small'), { lang: 'en', textContent: message }));
  else output.textContent = message;
}

// Replaces everything after the fields, so that an error takes away nothing that was typed.
function showFailure(...elements) {
  const form = fieldsForm();
  const cancel = Object.assign(document.createElement('p'), { className: 'actions' });
  cancel.append(...place.querySelectorAll('[data-close]'));
  while (place.lastChild && place.lastChild !== form) place.lastChild.remove();
  place.append(...elements, cancel);
}

function askForLogin(login) {
  // The viewer may be typing the token.
  if (!place.querySelector(LOGIN)) showFailure(errorMessage(null, texts.loggedOut), login);
}

// Returns the member's response with the hash of a password.
async function hash(password) {
  if (hashed?.password !== password) {
    const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(password) };
    const send = () => fetch('/ui/password', request).then(response => response.json()).catch(() => ({}));
    // A hash is slow on purpose. So only one is requested at a time, and none of a password that was typed on meanwhile.
    const earlier = Promise.resolve(hashed?.response);
    hashed = { password, response: earlier.then(() => hashed?.password === password ? send() : {}) };
  }
  const own = hashed;
  const response = await own.response;
  if (!response.data && hashed === own) hashed = null;
  return response;
}

// Shows the action with the present values of its fields. They go in the body, because a value may be long or secret.
async function preview() {
  const form = fieldsForm();
  const fields = Object.fromEntries(new FormData(form));
  clearTimeout(typing);

  const password = form.querySelector('[data-hashed]');
  if (password?.value) {
    const number = ++newest;
    const { data, error, message } = await hash(password.value);
    if (number !== newest) return false;
    // Without a session, the preview asks for a login.
    if (!data && error !== 'unauthenticated') {
      showFailure(errorMessage(error, message ?? texts.unavailable));
      return false;
    }
    fields[password.dataset.hashed] = data;
  }

  const body = JSON.stringify(fields);
  // The member would close the connection during the upload, and the browser would not get its error.
  if (new Blob([body]).size > Number(form.dataset.maxBytes)) {
    newest++;
    showFailure(errorMessage('payload_too_large', form.dataset.tooLarge));
    return false;
  }
  return show(form.action, { method: 'POST', headers: { 'content-type': 'application/json' }, body });
}

function showAgain() {
  clearTimeout(typing);
  if (fieldsForm()) typing = setTimeout(preview, TYPING_MS);
}

// The effect of an open dialog may have changed. A message about a failed request stays.
function refreshDialog() {
  if (dialog.open && !isSending && previews === 0 && !dialog.querySelector('form.actions output')?.textContent) showAgain();
}

// Enter in a field leads to the button that confirms.
async function confirmSoon() {
  if (await preview()) confirmButton()?.focus();
}

// Sends the action only if its command and warnings are still those that the viewer has read. The dialog may be seconds old, and
// much older after a lost connection.
async function confirmAction() {
  const summary = () => [...place.querySelectorAll('li.bad, .command')].map(element => element.textContent).join('\n');
  const confirmed = summary();
  confirmButton().disabled = isSending = true;
  const isShown = await preview();
  isSending = false;

  const button = confirmButton();
  if (!isShown || !button || button.disabled) return;
  if (summary() !== confirmed) {
    button.form.querySelector('output').textContent = texts.changed;
    return;
  }

  const { then } = button.form.dataset;
  if (!await send(button.form)) return;
  opened = typedTexts();
  if (dialog) dialog.close();
  else location.href = then;
}

// Returns true if the request has succeeded. Otherwise the form shows the error.
async function send(form) {
  const button = form.querySelector('[type=submit]');
  const output = form.querySelector('output');
  // The empty reason tells the audit log that an operator acts, not a service.
  const headers = { 'content-type': 'application/json', 'x-kenger-page': '1', 'x-kenger-reason': '' };
  const token = form.elements.token?.value.trim();
  // `fetch` would throw as if the member were down.
  if (/[^!-~]/.test(token ?? '')) {
    output.textContent = texts.invalidToken;
    return false;
  }
  if (token !== undefined) headers['x-api-token'] = token;
  button.disabled = isSending = true;
  clearTimeout(typing);
  newest++;

  try {
    const response = await fetch(form.dataset.send, { method: 'POST', headers, body: form.dataset.body });
    const { error, message } = await response.json();
    if (!response.ok) showError(output, error, message);
    // Replaces the error with the other change, and the box that allows overwriting it.
    if (error === 'revision_mismatch' && (!dialog || dialog.open)) showAgain();
    return response.ok;
  } catch {
    output.textContent = texts.lost;
    return false;
  } finally {
    button.disabled = isSending = false;
  }
}

// Logs in or out.
async function changeSession(form) {
  if (!await send(form)) return;
  if (place?.contains(form) && fieldsForm()) {
    isPageOutdated = true;
    preview();
  } else {
    location.reload();
  }
}

document.addEventListener('click', event => {
  const link = event.target.closest('a');
  if (!link || !dialog || event.ctrlKey || event.metaKey || event.shiftKey) return;
  if ('dialog' in link.dataset) {
    event.preventDefault();
    if (!mayDiscard()) return;
    dialog.replaceChildren();
    show(link.href);
  } else if ('close' in link.dataset && dialog.open) {
    event.preventDefault();
    if (mayDiscard()) dialog.close();
  }
});

document.addEventListener('input', event => {
  if (!event.target.closest('form[data-fields]')) return;
  // The shown request belongs to the old values.
  newest++;
  confirmButton()?.setAttribute('disabled', '');
  showAgain();
});

document.addEventListener('submit', event => {
  const form = event.target;
  if (!form.matches('[data-fields], [data-send]')) return;
  event.preventDefault();
  if (form.matches('[data-fields]')) confirmSoon();
  else if (form.matches('.actions')) confirmAction();
  else changeSession(form);
});

// Browsers let no page prevent a second `cancel` in a row, so the key is handled first.
document.addEventListener('keydown', event => {
  if (event.key !== 'Escape' || event.isComposing || !dialog || !hasDraft()) return;
  event.preventDefault();
  if (mayDiscard()) dialog.close();
});

// The back gesture of a phone.
dialog?.addEventListener('cancel', event => {
  if (event.cancelable && !mayDiscard()) event.preventDefault();
});

dialog?.addEventListener('close', () => {
  clearTimeout(typing);
  newest++;
  hashed = null;
  for (const password of dialog.querySelectorAll('[data-hashed]')) password.value = '';
  if (isPageOutdated) location.reload();
});

window.addEventListener('beforeunload', event => {
  if (hasDraft()) event.preventDefault();
});
