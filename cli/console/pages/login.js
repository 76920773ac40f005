// The login with a role of the database.

import { logIn, request } from '../api.js';
import { errorBox, html, update } from '../dom.js';

const field = (label, attributes) => html('label', label, html('input', { spellcheck: 'false', autocapitalize: 'off', ...attributes }));

export async function loginPage() {
  const message = html('div');
  const showError = (error) => update(message, errorBox(error));
  const { secured } = await request('hello').catch(showError) ?? { secured: location.protocol === 'https:' };
  const submit = html('button.primary', { autofocus: !secured }, 'Log in');
  function onsubmit(event) {
    event.preventDefault();
    const form = new FormData(event.target);
    update(message);
    logIn(form.get('role'), form.get('password') ?? '', form.get('database')).catch(showError);
  }
  return html('main.login', html('form.card.stack', { onsubmit },
    html('h1.brand', html('img', { src: 'console/logo.svg', alt: '' }), 'Hypertide'),
    html('p.muted', secured ? 'Log in with a role of the database.' : 'This cluster is open, so roles need no password.'),
    field('Role', { name: 'role', value: 'hypertide', required: true, autocomplete: 'username' }),
    secured && field('Password', { name: 'password', type: 'password', autocomplete: 'current-password', autofocus: true }),
    field('Database', { name: 'database', value: 'hypertide', required: true }),
    message,
    submit));
}
