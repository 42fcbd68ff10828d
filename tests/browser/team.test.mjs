// Sets up logins, engines and secrets in the browser alone, on an empty server. The API only checks the results. The tests run in order.

import assert from 'node:assert/strict';
import { generateKeyPairSync, sign } from 'node:crypto';
import { after, afterEach, before, it } from 'node:test';

import { client } from './api.mjs';
import { Visitor, launch } from './browser.mjs';
import { startRelay, startServer } from './server.mjs';
import { totp } from './totp.mjs';

/** The settings of a connection to a running PostgreSQL. */
const DATABASE = JSON.parse(process.env.DATABASE);
const { KEYWARD_LONG } = process.env;
const SHOP = 'secret?path=secret/shop/dev';

let browser, server, root, anonymous, admin, guest;

const stored = async (name) => (await root.get(`secret/data/${name}`)).data.data;
const mayRead = async ({ auth }) => (await client(server.address, auth.client_token).status('GET', 'secret/data/shop/dev')) === 200;
const inspect = (name, { visitor = admin, always = false } = {}) => visitor.inspect(name, always);
const fill = (link, values, visitor = admin) => visitor.fill(link, values);
const review = () => admin.press('Review changes');

async function addMethod(type) {
  await admin.open('auth-methods');
  await fill('Add a login method', { type });
  await admin.submit('Add a login method');
}

async function addEngine(type) {
  await admin.open('engines');
  await fill('New engine', { name: type, type });
  await admin.submit('Create');
}

before(async () => {
  [server, browser] = await Promise.all([startServer(), launch()]);
  [root, anonymous] = [client(server.address, server.rootToken), client(server.address)];
  for (const key of server.shares.slice(1)) await root.put('sys/unseal', { key });
  [admin, guest] = [await Visitor.create(browser, server.address), await Visitor.create(browser, server.address)];
  await admin.useToken(server.rootToken);
});
afterEach(() => assert.deepEqual([...admin.faults.splice(0), ...guest.faults.splice(0)], []));
after(() => Promise.all([browser?.close(), server?.stop()]));

it('imports a .env file, and writes a policy for it', async () => {
  await admin.open('mounts');
  await fill(null, { path: 'secret' });
  await admin.submit('Enable');
  await fill('New secret', { path: 'secret/shop/dev' });
  await admin.field(/^Variable/).evaluate((input) => {
    const clipboardData = new DataTransfer();
    clipboardData.setData('text', 'A=1\nB="hunter2');
    input.dispatchEvent(new ClipboardEvent('paste', { clipboardData, bubbles: true, cancelable: true }));
  });
  assert.match(await admin.refused('Review changes'), /^(?!.*hunter2).*line 2/s);
  const buffer = Buffer.from('\ufeff# shop\r\nexport PORT=3000\r\nSTRIPE_KEY=hunter2\r\nPEM="a\r\nb"\r\n');
  await admin.field('Upload it').setInputFiles({ name: '.env', mimeType: 'text/plain', buffer });
  await admin.page.waitForFunction(() => document.querySelector('[name=env]').value.includes('PEM'));
  await review();
  assert.doesNotMatch(await admin.text(), /hunter2/);
  await inspect('import', { always: true });
  await admin.submit('Create secret');
  assert.deepEqual(await stored('shop/dev'), { PORT: '3000', STRIPE_KEY: 'hunter2', PEM: 'a\nb' });

  await admin.open('policy');
  await fill(null, { name: 'shop', text: 'path "secret/data/shop/*" { capabilities = ["read"] }' });
  await review();
  await admin.submit(/policy$/);
});

it('adds a colleague, who changes her password and loses her phone', async () => {
  await addMethod('userpass');
  await fill('New user', { name: 'ann', password: 'first-password' });
  await inspect('user-new');
  await admin.submit('Create');
  await admin.open('groups');
  await fill(/^New group$/, { name: 'developers', policies: 'shop' });
  await admin.submit('Create');
  await fill('Add a member', { member: 'ann' });
  await admin.submit('Add a member');
  await inspect('group');

  await guest.open(SHOP);
  await fill(null, { username: 'ann', password: 'first-password' }, guest);
  await guest.submit('Log in');
  assert.equal(guest.link, SHOP);
  await guest.open('account');
  await fill('Change password', { current: 'wrong', password: 'second-password', repeated: 'second-password' }, guest);
  assert.match(await guest.refused('Change password'), /current password is wrong/);
  await fill(null, { current: 'first-password' }, guest);
  await guest.submit('Change password');
  const login = await anonymous.post('auth/userpass/login/ann', { password: 'second-password' });
  assert(await mayRead(login));
  const [ann, factors] = [client(server.address, login.auth.client_token), `identity/mfa/status/${login.auth.entity_id}`];
  assert.equal(await ann.status('GET', factors), 403);
  assert.equal(await ann.status('POST', 'auth/userpass/users/bob/password', { password: 'taken-over' }), 403);

  await guest.press('Set up an app');
  await guest.field(/^Code/).fill(totp(await guest.page.locator('#key').innerText(), 1));
  await guest.press('Confirm');
  await admin.follow(/^ann$/);
  await admin.shows('recovery codes left: 10');
  await inspect('user');
  await admin.follow('Reset second factor');
  await admin.submit('Reset second factor');
  assert.deepEqual((await root.get(factors)).data.factors, []);
  await admin.follow('developers');
  await admin.confirm('Remove ann');
  assert(!(await mayRead(login)));
  await guest.context.clearCookies();
});

it('lets a CI job log in with an AppRole or a signed token', async () => {
  await addMethod('approle');
  await fill('New role', { name: 'ci', token_policies: 'shop' });
  await admin.submit('Create');
  await inspect('approle');
  await admin.follow('New secret id');
  await admin.press('New secret id');
  await inspect('secret-id', { always: true });
  assert(await mayRead(await anonymous.post('auth/approle/login', { role_id: await admin.shown('Role id'), secret_id: await admin.shown('Secret id') })));

  const { publicKey, privateKey } = generateKeyPairSync('ed25519');
  await addMethod('jwt');
  await fill('Configure', { others: JSON.stringify({ jwt_validation_pubkeys: [publicKey.export({ type: 'spki', format: 'pem' })] }) });
  await admin.submit('Save');
  await fill('Configure', { default_role: 'deploy' });
  await admin.submit('Save');
  await fill('New role', { name: 'deploy', token_policies: 'shop', bound_claims: '{"repository_id": "7"}' });
  await inspect('jwt-role-new');
  await admin.submit('Create');
  const claims = { sub: 'job', repository_id: '7', iat: Math.floor(Date.now() / 1000), exp: 2 ** 32 };
  const signed = [{ alg: 'EdDSA' }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
  assert(await mayRead(await anonymous.post('auth/jwt/login', { jwt: `${signed}.${sign(null, Buffer.from(signed), privateKey).toString('base64url')}` })));
});

it('does not take a name or a group of the provider that is in use', async () => {
  const create = async (name) => {
    const headers = { 'X-Keyward-CSRF': await admin.page.locator('meta[name=csrf-token]').getAttribute('content') };
    return (await admin.context.request.post('form', { headers, form: { kind: 'group', do: 'external', name, login: 'jwt', alias: 'ops' } })).status();
  };
  assert.deepEqual([await create('developers'), await create('ops'), await create('other')], [409, 204, 400]);
  assert.equal((await root.get('identity/group/name/ops')).data.alias.name, 'ops');
});

it('connects a database, and gets an account of a role', async () => {
  const { username, password, tls_ca, connection_url } = DATABASE;
  await addEngine('database');
  await fill('New connection', { name: 'shop', host: new URL(connection_url).host, database: 'app', username, password, tls_ca });
  await inspect('connection-new');
  await admin.submit('Create');
  await inspect('connection');
  await admin.follow('Connections of');
  await inspect('connections');
  await admin.follow(/^Roles$/);
  await fill('New role', { name: 'job', db_name: 'shop', member_of: 'app_owner' });
  await admin.submit('Create');
  await admin.follow('Get credentials');
  await admin.press('Get credentials');
  assert.match(await admin.shown('User name'), /^v-.*job/);
  await inspect('credentials');
  if (!KEYWARD_LONG) return;

  await admin.open('objects?kind=static-role&mount=database');
  await fill('New static role', { name: 'web', db_name: 'shop', username: 'web', member_of: 'app_owner' });
  await admin.submit('Create');
  await fill('Edit', { rotation_period: '48h' });
  await admin.submit('Save');
  await admin.shows('2 days');
  await admin.follow('Rotate');
  await admin.submit('Rotate');
  await admin.follow('Get credentials');
  await admin.press('Get credentials');
  assert.equal(await admin.shown('Password'), (await root.get('database/static-creds/web')).data.password);
});

it('shows a revocation that is stuck while the database is away, and finishes it afterwards', async (t) => {
  const { port } = new URL(DATABASE.connection_url);
  const relay = await startRelay(port);
  t.after(relay.stop);
  await root.post('database/config/far', { ...DATABASE, connection_url: DATABASE.connection_url.replace(`:${port}/`, `:${relay.port}/`) });
  await root.post('database/roles/stuck', { db_name: 'far', member_of: 'app_owner' });
  const { lease_id } = await root.get('database/creds/stuck');
  const queue = admin.main.locator('section', { hasText: 'Stuck revocations' });

  relay.cut();
  await admin.open('leases?prefix=database/creds/stuck');
  await admin.button(/^Revoke Credentials/).click();
  await admin.page.getByRole('dialog').getByRole('button').last().click();
  assert.match(await admin.page.locator('.form-error .notice').innerText(), /failed to revoke 1 lease.*keeps trying/s);
  await admin.reloadUntil(() => queue.getByRole('button', { name: 'Try now' }).isVisible());
  assert.doesNotMatch(await admin.page.locator('body').innerText(), /is revoked/);
  await inspect('revocation-stuck', { always: true });

  await admin.open('leases');
  relay.mend();
  await admin.submit('Try now');
  assert.match(await queue.innerText(), /No lease waits/);
  assert.equal(await root.status('PUT', 'sys/leases/lookup', { lease_id }), 400);
});

it('rotates a secret, and compares its versions', async () => {
  await admin.open(SHOP);
  await admin.navigate(() => admin.choose('STRIPE_KEY', 'Rotate'));
  await admin.submit('Start rotation');
  await admin.reloadUntil(() => admin.button(/^Promote/).isVisible());
  await admin.confirm(/^Promote/);
  await admin.reloadUntil(async () => (await stored('shop/dev')).STRIPE_KEY !== 'hunter2');
  await admin.open(SHOP);
  await inspect('secret');
  await fill('Compare versions', { values: true });
  await admin.press('Compare versions');
  await admin.shows(/STRIPE_KEY\s+changed\s+text\s+hunter2/, /PORT\s+unchanged\s+text\s+text/);
  await inspect('compare', { always: true });
});

it('copies a secret, edits it as JSON, finds its missing key, renames and removes it', async () => {
  await admin.open(SHOP);
  await fill('Duplicate', { to: 'secret/shop/prod' });
  await admin.submit('Duplicate');
  await admin.follow('Set variables');
  await admin.follow('Edit as JSON');
  await admin.button('Load current').click();
  await admin.page.waitForFunction(() => document.querySelector('[name=json]').value.includes('"PORT": "3000"'));
  await fill(null, { json: '{"PORT": 443, "PEM": "c"}' });
  await review();
  await inspect('json');
  await admin.submit('Save as current');
  assert.deepEqual(await stored('shop/prod'), { PORT: 443, PEM: 'c' });

  await root.post('secret/data/shop/prod', { data: { PORT: 8443, PEM: 'c' } });
  await admin.button('Reveal PORT').click();
  assert.equal(await admin.main.locator('[data-secret] pre').textContent(), '8443');
  await admin.shows('This is version 3');

  await admin.open('environments');
  await admin.press('Show missing variables');
  await admin.shows(/2 of 3 variables\s+missing STRIPE_KEY/);
  await inspect('environments');
  await admin.follow(/in prod$/);
  await fill('Rename', { to: 'secret/shop/dev' });
  assert.match(await admin.refused('Rename'), /^secret\/shop\/dev exists already/);
  await fill(null, { to: 'secret/shop/live' });
  await admin.confirm('Rename');
  assert.equal(await root.status('GET', 'secret/data/shop/prod'), 404);
  await fill('Remove', { confirm: 'yes' });
  assert.match(await admin.refused('Remove'), /to confirm/);
  await inspect('remove');
  await fill(null, { confirm: 'secret/shop/live' });
  await admin.button('Remove').click();
  assert.match(await admin.page.locator('dialog .harm').innerText(), /erases/);
  assert.equal(await root.status('GET', 'secret/metadata/shop/live'), 200);
  await admin.page.getByRole('dialog').getByRole('button', { name: 'Remove' }).click();
  await admin.page.getByText('secret/shop/live is removed.').first().waitFor();
  assert.equal(await root.status('GET', 'secret/metadata/shop/live'), 404);
});

it('shares a secret by a link that only its button uses up', async () => {
  await admin.open(SHOP);
  await fill('Share once', { key: 'PEM' });
  await admin.press('Share once');
  await inspect('share');
  await guest.open(await admin.shown('Link'));
  await inspect('shared', { visitor: guest, always: true });
  await guest.page.reload();
  await guest.press('Open it');
  assert.deepEqual(await guest.main.locator('[data-once] code').allTextContents(), ['a\nb']);
  await inspect('shared-open', { visitor: guest });
  await guest.page.reload();
  assert.match(await guest.refused('Open it'), /already opened/);
});

it('adds an egress rule, a transit key, a certificate and a tenant', async () => {
  await admin.follow('Continue');
  await fill('Use without reading', { url: 'https://api.example.com/v1' });
  await inspect('egress-new');
  await admin.submit('Allow a destination');
  await inspect('egress');
  assert.equal((await root.get('sys/egress/secret/shop/dev')).data.own.rules[0].path_prefix, '/v1');

  await addEngine('transit');
  await fill('New key', { name: 'orders' });
  await admin.submit('Create');
  await inspect('transit-key');
  await fill('Encrypt', { plaintext: 'card' });
  await admin.press('Encrypt');
  assert.equal((await root.post('transit/decrypt/orders', { ciphertext: await admin.shown('Ciphertext') })).data.plaintext, btoa('card'));

  await addEngine('pki');
  await fill('New root', { common_name: 'Example Root', not_after: '2100-01-01T00:00:00Z' });
  await admin.press('New root');
  await admin.follow('Continue');
  await inspect('pki-issuers');
  await admin.open('objects?kind=pki-role&mount=pki');
  await fill('New role', { name: 'web', allowed_domains: 'example.test', allow_subdomains: true });
  await admin.submit('Create');
  await fill('Edit', { ttl: '1h' });
  await admin.submit('Save');
  const role = (await root.get('pki/roles/web')).data;
  assert.deepEqual(role.allowed_domains, ['example.test']);
  assert.deepEqual([role.allow_wildcard_certificates, role.allow_localhost, role.allow_ip_sans], [false, false, false]);
  await fill('Issue', { common_name: 'web.example.test' });
  await admin.press('Issue');
  const serial = await admin.shown('Serial number');
  await admin.open(`object?kind=pki-certificate&mount=pki&name=${serial}`);
  await inspect('pki-certificate');
  await fill('Revoke', {});
  await admin.submit('Revoke');
  assert.ok((await root.get(`pki/cert/${serial}`)).data.revocation_time > 0);

  await admin.open('tenants');
  await fill('New tenant', { name: 'bank', secrets_max: '100' });
  await admin.press('Create');
  await inspect('invitation');
  await guest.page.goto('about:blank');
  await guest.open(await admin.shown('Link'));
  await guest.press('Open it');
  await fill('Continue', { token: await guest.shown('Token') }, guest);
  await guest.submit('Log in');
  await guest.page.getByRole('banner').getByText('bank').first().waitFor();
});

it('contains a stolen token, and closes the incident once the secret is replaced and revoked', async () => {
  await root.post('secret/data/leaked', { data: { key: 'first' } });
  await root.put('sys/policies/acl/leaked', { policy: 'path "secret/data/leaked" { capabilities = ["read"] }' });
  const { auth } = await root.post('auth/token/create', { policies: ['leaked'], display_name: 'stolen' });
  const read = () => client(server.address, auth.client_token).status('GET', 'secret/data/leaked');
  assert.equal(await read(), 200);
  await admin.open('incidents');
  await fill(null, { target: auth.accessor });
  await admin.press('Show the plan');
  await admin.shows('secret/leaked', 'Nothing has changed yet');
  await inspect('incident-plan');
  await admin.confirm('Carry out');
  assert.equal(await read(), 403);
  await admin.shows('Checklist: ', 'secret/leaked#key');
  await inspect('incident', { always: true });
  await root.post('secret/data/leaked', { data: { key: 'second' } });
  await admin.field('secret/leaked#key').check();
  await admin.submit('Mark as revoked');
  await admin.reloadUntil(async () => (await admin.main.locator('[name="force"]').count()) === 0);
  await admin.submit('Close incident');
  await admin.shows('Checklist: closed by');
});

it('only blocks a token, keeps what it made, and confirms that and its change', async () => {
  await root.put('sys/policies/acl/maker', { policy: 'path "*" { capabilities = ["create", "update", "sudo"] }' });
  const { auth } = await root.post('auth/token/create', { policies: ['maker'] });
  const maker = client(server.address, auth.client_token);
  const service = await maker.post('auth/token/create-orphan', { display_name: 'service' });
  await maker.put('sys/policies/acl/left-behind', { policy: '# nothing' });
  await admin.open('incidents');
  await admin.main.locator('[name="kind"]').selectOption('block');
  await fill(null, { target: auth.accessor });
  await admin.press('Show the plan');
  await admin.main.locator('[name="choice"]').selectOption({ label: 'Keep' });
  await admin.confirm('Carry out');
  await inspect('incident-choices', { always: true });
  await admin.confirm('End its items');
  await admin.field(/token-service/).check();
  await admin.field(/left-behind/).check();
  await admin.field('Reason, to accept a row').fill('only the service has the token, and the policy is empty');
  await admin.confirm('Accept');
  await admin.reloadUntil(async () => (await admin.main.locator('[name="force"]').count()) === 0);
  assert.equal(await client(server.address, service.auth.client_token).status('GET', 'auth/token/lookup-self'), 200);
});

it('lets a colleague borrow a secret, and end that early', async () => {
  const person = async (name, policies) => {
    await root.post(`auth/userpass/users/${name}`, { password: 'a-long-password', policies });
    return (await anonymous.post(`auth/userpass/login/${name}`, { password: 'a-long-password' })).auth.client_token;
  };
  const policy = 'path "sys/authz/policies" { capabilities = ["update", "sudo"] } path "sys/approvals/changes" { capabilities = ["update"] }';
  await root.put('sys/policies/acl/approver', { policy });
  await root.post('secret/data/asked', { data: { KEY: 'asked-for' } });
  const approver = client(server.address, await person('vera', 'approver'));

  await guest.context.clearCookies();
  await guest.useToken(await person('will', 'default'));
  await guest.open('secret?path=secret/asked');
  await fill(null, { reason: 'a failed import' }, guest);
  await guest.submit('Ask for access');
  await guest.shows('waits for an approval');

  const [{ id, sha256 }] = (await approver.get('sys/approvals?kind=borrow')).data.requests;
  await approver.post(`sys/approvals/${id}/approve`, { sha256 });
  await guest.open(guest.link);
  await inspect('secret-request', { visitor: guest, always: true });
  await guest.follow('Open secret/asked');
  await guest.shows('KEY', 'read only');
  assert.doesNotMatch(await guest.page.content(), /asked-for/);

  await guest.open('borrow?path=secret/asked');
  await guest.follow('end it earlier');
  await guest.confirm('End access');
  await guest.open('secret?path=secret/asked');
  await guest.shows('You have no access');
});
