// Typical node-vault usage, against the server at KEYWARD_ADDR with the token KEYWARD_TOKEN.
//
// Every call goes through node-vault's own methods. The first expectation that fails ends the run.
'use strict';

const assert = require('node:assert/strict');
const crypto = require('node:crypto');
const { once } = require('node:events');
const nodeVault = require('node-vault');

const client = (token, more) => nodeVault({ endpoint: process.env.KEYWARD_ADDR, token, ...more });
const root = client(process.env.KEYWARD_TOKEN);
const READER = 'path "secret/data/app" { capabilities = ["read"] }';

function refused(call, status, text = /./) {
  return assert.rejects(call, (error) => {
    assert.equal(error.response?.statusCode, status, error.message);
    assert.match(error.message, text);
    return true;
  });
}

/** Asserts that the client's token has only the permissions of the policy `reader`. */
async function isReader(who) {
  assert.equal((await who.read('secret/data/app')).data.data.word, 'one');
  await refused(who.write('secret/data/app', { data: {} }), 403, /permission denied/);
}

const flows = {
  async status() {
    const anyone = client();
    assert.equal((await anyone.initialized()).initialized, true);
    assert.equal((await anyone.status()).sealed, false);
    assert.equal((await anyone.health({ standbyok: true })).initialized, true);
    assert.equal(typeof (await anyone.leader()).ha_enabled, 'boolean');
    await refused(anyone.mounts(), 403, /permission denied/);
  },

  async policies() {
    await root.addPolicy({ name: 'reader', rules: READER });
    await root.write('secret/data/app', { data: { word: 'one' } });
    assert.equal((await root.getPolicy({ name: 'reader' })).rules, READER);
    await root.addPolicy({ name: 'short-lived', rules: READER });
    await root.removePolicy({ name: 'short-lived' });
    const { policies } = await root.policies();
    assert.ok(policies.includes('reader') && !policies.includes('short-lived'), policies);
    await refused(root.addPolicy({ name: 'broken', rules: 'path {' }), 400);
  },

  async kv2() {
    const path = 'secret/data/node/db';
    assert.equal((await root.write(path, { data: { user: 'ada', pass: 'pä55' } })).data.version, 1);
    await refused(root.write(path, { options: { cas: 0 }, data: {} }), 400, /check-and-set/);
    assert.equal((await root.update(path, { data: { pass: null, port: 5432 } })).data.version, 2);
    assert.deepEqual((await root.read(path)).data.data, { user: 'ada', port: 5432 });
    assert.equal((await root.read(`${path}?version=1`)).data.data.pass, 'pä55');
    for (const lister of [root, client(root.token, { noCustomHTTPVerbs: true })]) {
      assert.deepEqual((await lister.list('secret/metadata/node')).data.keys, ['db']);
    }
    await root.destroySecretVersions({ path: 'node/db', versions: [1] });
    assert.equal((await root.read('secret/metadata/node/db')).data.versions['1'].destroyed, true);
    await root.delete(path);
    await refused(root.read(path), 404, /Status 404/);
  },

  async mounts() {
    await root.mount({ mount_point: 'old', type: 'generic', description: 'version 1' });
    await root.write('old/app', { word: 'kept' });
    await root.remount({ from: 'old', to: 'new' });
    assert.equal((await root.mounts())['new/'].description, 'version 1');
    assert.deepEqual((await root.read('new/app')).data, { word: 'kept' });
    await root.unmount({ mount_point: 'new' });
    await refused(root.read('new/app'), 404);
  },

  async tokens() {
    // node-vault replaces the client's token with the one it creates.
    const holder = client(root.token);
    const { auth } = await holder.tokenCreate({ policies: ['reader'], ttl: '1h', meta: { by: 'node' } });
    await isReader(holder);
    assert.deepEqual((await holder.tokenLookupSelf()).data.meta, { by: 'node' });
    assert.equal((await root.tokenLookup({ token: holder.token })).data.accessor, auth.accessor);
    assert.equal((await root.tokenLookupAccessor({ accessor: auth.accessor })).data.id, '');
    assert.ok((await root.tokenAccessors()).data.keys.includes(auth.accessor));
    await holder.startTokenRenewal({ ttl: 1, increment: 7200 });
    const alive = setTimeout(() => assert.fail('the token was not renewed'), 60_000);
    const [renewed] = await once(holder, 'token:renewed');
    clearTimeout(alive);
    holder.stopTokenRenewal();
    assert.equal(renewed.auth.lease_duration, 7200);
    await holder.tokenRevokeSelf();
    await refused(holder.tokenLookupSelf(), 403);
  },

  async tokenRoles() {
    await root.addTokenRole({ role_name: 'job', allowed_policies: 'reader', orphan: true });
    assert.deepEqual((await root.tokenRoles()).data.keys, ['job']);
    assert.equal((await root.getTokenRole({ role_name: 'job' })).data.orphan, true);
    const { auth } = await client(root.token).tokenCreateRole({ role_name: 'job' });
    await isReader(client(auth.client_token));
    await root.revokePrefix({ path_prefix: 'auth/token/create/job' });
    await refused(client(auth.client_token).tokenLookupSelf(), 403);
    await root.removeTokenRole({ role_name: 'job' });
  },

  async wrapping() {
    const wrapped = await root.read('secret/data/app', { headers: { 'X-Vault-Wrap-TTL': '1m' } });
    const { token } = wrapped.wrap_info;
    assert.equal((await root.unwrap({ token })).data.data.word, 'one');
    await refused(root.unwrap({ token }), 400, /wrapping token is not valid/);
  },

  async approle() {
    const role = { role_name: 'app' };
    await root.enableAuth({ mount_point: 'approle', type: 'approle' });
    await root.addApproleRole({ ...role, policies: 'reader', token_ttl: 600 });
    assert.deepEqual((await root.approleRoles()).data.keys, ['app']);
    assert.equal((await root.getApproleRole(role)).data.token_ttl, 600);
    await root.updateApproleRoleId({ ...role, role_id: 'app-id' });
    const { role_id } = (await root.getApproleRoleId(role)).data;
    const { secret_id, secret_id_accessor } = (await root.getApproleRoleSecret(role)).data;
    assert.deepEqual((await root.approleSecretAccessors(role)).data.keys, [secret_id_accessor]);
    assert.equal((await root.approleSecretLookup({ ...role, secret_id })).data.secret_id_accessor, secret_id_accessor);
    const machine = client();
    await machine.approleLogin({ role_id, secret_id });
    await isReader(machine);
    await root.approleSecretDestroy({ ...role, secret_id });
    await refused(client().approleLogin({ role_id, secret_id }), 400, /invalid role or secret ID/);
    await root.disableAuth({ mount_point: 'approle' });
    await refused(machine.tokenLookupSelf(), 403);
  },

  async userpass() {
    await root.enableAuth({ mount_point: 'userpass', type: 'userpass' });
    assert.equal((await root.auths())['userpass/'].type, 'userpass');
    await root.write('auth/userpass/users/ann', { password: 'right', policies: 'reader' });
    const ann = client();
    await refused(ann.userpassLogin({ username: 'ann', password: 'wrong' }), 400, /invalid username or password/);
    await ann.userpassLogin({ username: 'ann', password: 'right' });
    await isReader(ann);
  },

  async jwt() {
    const { publicKey, privateKey } = crypto.generateKeyPairSync('rsa', { modulusLength: 2048 });
    await root.enableAuth({ mount_point: 'jwt', type: 'jwt' });
    await root.write('auth/jwt/config', { jwt_validation_pubkeys: publicKey.export({ type: 'spki', format: 'pem' }) });
    const role = { role_type: 'jwt', user_claim: 'sub', bound_audiences: 'keyward', policies: 'reader' };
    await root.write('auth/jwt/role/job', role);
    const now = Math.floor(Date.now() / 1000);
    const parts = [{ alg: 'RS256' }, { sub: 'job', aud: 'keyward', iat: now, exp: now + 600 }];
    const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
    const signature = crypto.sign('sha256', Buffer.from(signed), privateKey).toString('base64url');
    const job = client();
    await job.jwtLogin({ role: 'job', jwt: `${signed}.${signature}` });
    await isReader(job);
  },

  async keys() {
    const { term } = await root.read('sys/key-status');
    await root.rotate();
    assert.equal((await root.read('sys/key-status')).term, term + 1);
    assert.equal((await root.read('secret/data/app')).data.data.word, 'one');
  },
};

(async () => {
  for (const [name, flow] of Object.entries(flows)) {
    await flow();
    console.log(`${name}: ok`);
  }
  console.log(`${Object.keys(flows).length} passed, 0 failed`);
})();
