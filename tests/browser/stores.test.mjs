// An application whose dev is in this server, whose staging is in KV version 1, and whose prod is in a real Vault. The tests share them.

import assert from 'node:assert/strict';
import { after, afterEach, before, it } from 'node:test';

import { client } from './api.mjs';
import { Visitor, launch } from './browser.mjs';
import { startRelay, startServer } from './server.mjs';

const { STORE_ADDRESS, STORE_TOKEN } = process.env;
const vault = client(STORE_ADDRESS, STORE_TOKEN);

let browser, server, relay, root, visitor, page;

const dialog = () => page.getByRole('dialog');

/** The variables of dev, staging and prod. Those of prod come straight from Vault. */
async function stored(name) {
  const [dev, staging, prod] = await Promise.all([root.get(`kv-dev/data/${name}`), root.get(`kv-staging/${name}`), vault.get(`secret/data/${name}`)]);
  return [dev.data.data, staging.data, prod.data.data];
}

async function open(name, dev, staging, prod) {
  await root.post(`kv-dev/data/${name}`, { data: dev });
  await root.post(`kv-staging/${name}`, staging);
  await vault.post(`secret/data/${name}`, { data: prod });
  await visitor.open(`application?path=kv-dev/${name}`);
}

async function addEverywhere(name, value) {
  await visitor.press('Add variable');
  await visitor.main.locator('#additions').getByLabel(/^Variable/).fill(name);
  await visitor.main.locator('#additions [name^="value."]').fill(value);
  await visitor.main.getByRole('checkbox', { name: 'prod' }).check();
  await visitor.press('Review changes');
}

before(async () => {
  // Vault upgrades a new mount before it takes writes, which the start of the others outlasts.
  await vault.post('sys/mounts/secret', { type: 'kv-v2' });
  [server, browser, relay] = await Promise.all([startServer(), launch(), startRelay(new URL(STORE_ADDRESS).port)]);
  root = client(server.address, server.rootToken);
  for (const key of server.shares.slice(1)) await root.put('sys/unseal', { key });
  await root.post('sys/mounts/kv-dev', { type: 'kv-v2' });
  await root.post('sys/mounts/kv-staging', { type: 'kv' });
  await root.post('sys/mounts/kv-prod', { type: 'hashicorp', store: { address: `http://127.0.0.1:${relay.port}`, mount: 'secret', token: STORE_TOKEN } });
  visitor = await Visitor.create(browser, server.address);
  page = visitor.page;
  await visitor.useToken(server.rootToken);
});
afterEach(() => assert.deepEqual(visitor.faults.splice(0), []));
after(() => Promise.all([browser?.close(), server?.stop(), relay?.stop()]));

it('marks the values that differ, and copies missing variables between the stores', async () => {
  await open('shop', { A: 'a', PORT: '1' }, { PORT: '2' }, { B: 'b', PORT: '3' });
  assert.deepEqual(await page.locator('td:has(.differs)').evaluateAll((cells) => cells.map(({ dataset }) => dataset.environment)), ['staging', 'prod']);
  await visitor.inspect('stores', true);

  for (const [target, source] of [['staging', 'prod'], ['prod', 'dev']]) {
    await visitor.press(`Copy missing variables into ${target}`);
    await dialog().getByRole('button', { name: `Copy 1 from ${source}` }).click();
    await visitor.press(`Save in ${target}`);
  }
  assert.deepEqual(await stored('shop'), [{ A: 'a', PORT: '1' }, { B: 'b', PORT: '2' }, { A: 'a', B: 'b', PORT: '3' }]);
});

it('saves all three with one review, and offers an undo only where there are versions', async () => {
  await open('blog', { PORT: '1' }, { PORT: '1' }, { PORT: '1' });
  await addEverywhere('NEW', 'new');
  await visitor.inspect('stores-review');
  await visitor.press('Save in dev, staging, prod');
  assert.deepEqual(await stored('blog'), Array(3).fill({ NEW: 'new', PORT: '1' }));

  assert.equal(await visitor.button('Undo the last change in staging').count(), 0);
  await visitor.press('Undo the last change in prod');
  await visitor.press('Save in prod');
  assert.deepEqual((await stored('blog'))[2], { PORT: '1' });
});

it('says that KV version 1 cannot bring a variable back, and erases a value in Vault', async () => {
  await open('mail', { PORT: '1' }, { KEY: 'only-here', PORT: '1' }, { KEY: 'pasted', PORT: '1' });
  await visitor.press('Actions for KEY in staging');
  assert.doesNotMatch(await page.locator('.menu').innerText(), /History|Erase|Rotate/);
  await page.locator('.menu').getByRole('button', { name: 'Delete' }).click();
  await visitor.press('Review changes');
  await visitor.shows('the old value cannot be restored');
  await visitor.inspect('stores-loss');
  await visitor.press('Cancel');

  await visitor.press('Actions for KEY in prod');
  await page.locator('.menu').getByRole('button', { name: 'Erase value' }).click();
  await dialog().getByRole('button', { name: 'Erase', exact: true }).click();
  await visitor.main.getByText('KEY had in version 1 is erased').waitFor();
  assert.equal(await vault.status('GET', 'secret/data/mail?version=1'), 404);
  assert.deepEqual((await stored('mail')).slice(1), [{ KEY: 'only-here', PORT: '1' }, { PORT: '1' }]);
});

it('saves nothing while Vault is away, and shows its variables as unknown', async () => {
  await open('wiki', { PORT: '1' }, { PORT: '1' }, { PORT: '1' });
  await addEverywhere('NEW', 'new');
  relay.cut();
  assert.match(await visitor.refused(/^Save/), /kv-prod\/wiki: .*the store is not available/);
  await visitor.settle();
  await visitor.inspect('stores-away-save');
  assert.deepEqual(await stored('wiki'), Array(3).fill({ PORT: '1' }));

  page.on('dialog', (question) => question.accept());
  await visitor.open(visitor.link);
  assert.equal(await page.locator('td[data-environment=prod]').innerText(), 'unknown');
  await visitor.inspect('stores-away', true);
  visitor.expectOutage();
});
