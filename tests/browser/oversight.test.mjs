// What an auditor and an operator see while entries end, values rotate and incidents close. The tests share one server.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { after, afterEach, before, it } from 'node:test';

import { client } from './api.mjs';
import { Visitor, launch } from './browser.mjs';
import { startServer } from './server.mjs';

const OLD = 'Qm4x81LwZp07aTc2';

let browser, server, root, admin;

const write = (name, data) => root.post(`secret/data/${name}`, { data });

/** Adds a machine that may read all secrets, and returns its client. */
async function machine(name) {
  const role = `auth/approle/role/${name}`;
  await root.post(role, { token_policies: 'reader' });
  const login = { ...(await root.get(`${role}/role-id`)).data, secret_id: (await root.post(`${role}/secret-id`, {})).data.secret_id };
  return client(server.address, (await client(server.address).post('auth/approle/login', login)).auth.client_token);
}

before(async () => {
  [server, browser] = await Promise.all([startServer(['rotation.hook_destinations = ["127.0.0.1"]']), launch()]);
  root = client(server.address, server.rootToken);
  for (const key of server.shares.slice(1)) await root.put('sys/unseal', { key });
  await root.post('sys/mounts/secret', { type: 'kv-v2' });
  for (const type of ['approle', 'userpass']) await root.post(`sys/auth/${type}`, { type });
  await root.put('sys/policies/acl/reader', { policy: 'path "secret/data/*" { capabilities = ["read"] }' });
  admin = await Visitor.create(browser, server.address);
  await admin.useToken(server.rootToken);
});
afterEach(() => assert.deepEqual(admin.faults.splice(0), []));
after(() => Promise.all([browser?.close(), server?.stop()]));

it('finds the reads of PATH#KEY, explains a bare name, and exports all pages', async () => {
  await write('audited', { KEY: OLD });
  const reader = await machine('reader');
  for (let count = 0; count < 60; count++) await reader.get('secret/data/audited');

  await admin.open('audit?secret=audited');
  await admin.shows('give the whole path');
  await admin.open('audit?secret=secret/audited%23KEY&action=read');
  await admin.shows('secret/audited (whole secret)', 'Older records');
  await admin.inspect('audit-of-a-key');
  const [headings, ...records] = await admin.exported();
  assert.equal(headings, 'Time,Who,From,Action,What,Version,Outcome,Request');
  assert.equal(records.length, 60);
  for (const record of records) assert.match(record, /^[\dT:.-]+Z,reader,'127\.0\.0\.1,read,secret\/audited \(whole secret\),1,success,/);
});

it('exports a report and the review, and keeps a formula as text', async () => {
  await write('counted', { KEY: 'counted' });
  await root.post('secret/metadata/counted', { custom_metadata: { owner: '-1-A1' } });
  await (await machine('counter')).get('secret/data/counted');

  await admin.open('reports?report=reads&by=secret&prefix=secret/counted');
  await admin.inspect('report-export');
  const [headings, row] = await admin.exported();
  assert.equal(headings, 'Secret,Owner,Reads,Read by,Last read');
  assert.match(row, /^secret\/counted,'-1-A1,1,counter,[\dT:-]+Z$/);

  await admin.open('reports?report=reads&by=principal&prefix=counted');
  await admin.shows('begin it with its mount');
  assert.match((await admin.exported()).at(-1), /^Incomplete: the path is in no mount/);

  await admin.open('reports?report=exposure&principal=counter');
  const exposure = await admin.exported();
  assert.equal(exposure[0], 'Secret,Version,Owner,Seen,Reads,Last read,State,Places,Details');
  const checklist = exposure.filter((line) => /^"?Checklist: /.test(line));
  await admin.shows(`${checklist.filter((line) => line.includes(',,open,')).length} of ${checklist.length} open`);
  assert.match(checklist.join('\n'), /^Checklist: secret\/counted#KEY,,,,,,open,secret\/counted#KEY,"?revoke /m);
  assert.match(exposure.join('\n'), /^secret\/counted,1,'-1-A1,Yes,1,[\dT:-]+Z,,,$/m);

  await admin.open('access-review');
  await admin.inspect('review-export');
  assert.match((await admin.exported()).join('\n'), /^counter,machine,active,/m);
});

it('shows that an entry has ended, and its holder no longer sees the secret', async (t) => {
  await write('lent', { LENT_KEY: 'lent' });
  const password = 'a-long-password';
  await root.post('auth/userpass/users/carl', { password });
  const carl = await Visitor.create(browser, server.address);
  t.after(() => carl.close());
  await carl.useToken((await client(server.address).post('auth/userpass/login/carl', { password })).auth.client_token);
  const allow = (until) => root.post('sys/access/allow', { who: 'carl', level: 'read', path: 'secret/lent', until });

  await allow('30d');
  await carl.open('secret?path=secret/lent');
  await carl.shows('LENT_KEY');
  await admin.open('access?path=secret/lent');
  await admin.shows(/carl\s+read\s+secret\/lent\s+until/);

  await allow('2s');
  await admin.reloadUntil(() => admin.main.getByText('ended', { exact: true }).isVisible());
  await admin.inspect('entry-ended');
  await carl.open('secret?path=secret/lent');
  await carl.shows('You have no access');
});

it('rotates with a hook, and names the program that holds up the revocation after a rollback', async (t) => {
  const calls = [];
  const receiver = createServer(async (request, response) => {
    calls.push(await json(request));
    response.writeHead(200, { Connection: 'close' }).end();
  });
  await once(receiver.listen(0, '127.0.0.1'), 'listening');
  t.after(() => receiver.close());
  await root.post('sys/hooks/vendor', { url: `http://127.0.0.1:${receiver.address().port}`, secrets: ['secret/hooked'] });
  await write('hooked', { KEY: 'first' });
  const worker = await machine('worker');

  await admin.open('rotation-new?path=secret/hooked');
  await admin.main.getByText('Ticket and hooks').click();
  await admin.fill(null, { apply: 'vendor', revoke: 'vendor' });
  await admin.submit('Start rotation');
  await admin.reloadUntil(() => admin.button(/^Promote/).isVisible());
  await admin.confirm(/^Promote/);
  await admin.reloadUntil(() => admin.button('Roll back').isVisible());
  const { data } = (await worker.get('secret/data/hooked')).data;
  assert.deepEqual([calls[0].type, calls[0].data.value], ['rotation.apply', data]);

  await admin.confirm('Roll back');
  await admin.shows('still on version 2: worker');
  await admin.inspect('rollback');
  assert(calls.every(({ type }) => type === 'rotation.apply'));
  await worker.get('secret/data/hooked');
  await admin.open(admin.link);
  assert.doesNotMatch(await admin.text(), /still on version 2: worker/);

  await admin.reloadUntil(() => admin.button('Revoke now').isVisible());
  await admin.field('Reason for not waiting').fill('the worker has restarted');
  await admin.inspect('hook-waits');
  await admin.confirm('Revoke now');
  await admin.reloadUntil(() => admin.main.getByRole('link', { name: 'Rotate again' }).isVisible());
  assert.deepEqual([calls.at(-1).type, calls.at(-1).data.version], ['rotation.revoke', 2]);
});

it('shows a failing hook on the rotation and on Today, and keeps the old value', async (t) => {
  const receiver = createServer((request, response) => response.writeHead(503, { Connection: 'close' }).end());
  await once(receiver.listen(0, '127.0.0.1'), 'listening');
  t.after(() => receiver.close());
  await root.post('sys/hooks/broken', { url: `http://127.0.0.1:${receiver.address().port}`, secrets: ['secret/unapplied'] });
  await write('unapplied', { KEY: 'first' });
  const { id } = await root.post('rotations', { path: 'secret/unapplied', hooks: { apply: 'broken' } });

  await admin.open(`rotation?id=${id}`);
  await admin.reloadUntil(async () => /applying the new credential: .*503/i.test(await admin.text()));
  assert.equal(await admin.button('Promote').count(), 0);
  await admin.shows(/Next attempt: (just now|in )/);
  await admin.inspect('hook-fails');
  await admin.open('today');
  await admin.shows(/retrying\s+secret\/unapplied\s+.*503/);
  await admin.follow(/^Open.*secret\/unapplied/);
  await admin.confirm('Abort');
  assert.deepEqual((await root.get('secret/data/unapplied')).data.data, { KEY: 'first' });
});

it('rolls back to a leaked value only when that is forced with a reason', async () => {
  await write('exposed', { KEY: 'Hs5d73MeWq20bVy9' });
  await root.post('sys/incidents', { secret: 'secret/exposed#KEY' });
  const { id } = await root.post('rotations', { path: 'secret/exposed' });
  await root.post(`rotations/${id}/promote`, {});

  await admin.open(`rotation?id=${id}`);
  await admin.field('Reason for the rollback').fill('the new key does not work');
  await admin.press('Roll back');
  await admin.page.getByRole('dialog').getByRole('button').last().click();
  await admin.main.locator('.harm').waitFor();
  await admin.inspect('rollback-exposes');
  await admin.button('Force it').click();
  await admin.page.getByText('The rotation is rolled back').waitFor();
  assert.equal((await root.get(`rotations/${id}`)).state, 'rolled_back');
});

it('says that a filter hides the schedules', async () => {
  await write('weekly', { KEY: 'weekly' });
  await server.run(['rotate', 'schedule', 'set', 'secret/weekly#KEY', '-interval=7d']);
  await admin.open('rotations?show=schedules&path=secret/other');
  await admin.shows('No schedule matches the filter');
  await admin.inspect('schedules-filtered');
  await admin.follow('Show all schedules');
  await admin.shows('secret/weekly#KEY');
});

it('names the program that has the old value after the close of an incident', async () => {
  await write('leaked', { KEY: 'Vb7n52KdYr93sHe6' });
  await (await machine('mailer')).get('secret/data/leaked');
  const { id } = (await root.post('sys/incidents', { secret: 'secret/leaked#KEY' })).data.summary;
  await write('leaked', { KEY: 'Zt8w25NcXa61uRf4' });
  await root.post(`sys/incidents/${id}/confirm`, { revoked: ['secret/leaked#KEY'] });

  await admin.open(`incident?id=${id}`);
  await admin.submit('Close incident');
  await admin.shows('Checklist: closed by', 'so restart them: mailer');
  await admin.inspect('incident-closed');
});

it('shows no red once a false alarm is lifted', async () => {
  await write('harmless', { KEY: 'Jt3c64PfXu18wGa5' });
  const suspect = await machine('suspect');
  await suspect.get('secret/data/harmless');
  const { id } = (await root.post('sys/incidents', { principal: 'suspect', block_only: true })).data.summary;
  const red = admin.main.locator('.bad');

  await admin.open(`incident?id=${id}`);
  assert.notEqual(await red.count(), 0);
  await root.post(`sys/incidents/${id}/lift`, { reason: 'a false alarm' });
  await admin.open(admin.link);
  await admin.inspect('false-alarm');
  assert.deepEqual(await red.allInnerTexts(), []);
  assert.doesNotMatch(await admin.text(), /restart them|principal is blocked/);
  await suspect.get('secret/data/harmless');
});
