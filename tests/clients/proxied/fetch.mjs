// Requests each URL with the key in KEY, by Node's own clients. The idle connections must not keep it from ending.
import http from 'node:http';
import http2 from 'node:http2';
import https from 'node:https';
import { text } from 'node:stream/consumers';
import tls from 'node:tls';

const headers = { authorization: `Bearer ${process.env.KEY}` };
for (const url of process.argv.slice(2).map((argument) => new URL(argument))) {
  const library = url.protocol === 'https:' ? https : http;
  const get = (agent) => new Promise((done, fail) => library.get(url, { headers, agent }, done).on('error', fail));
  console.log('fetch', await (await fetch(url, { headers })).text());
  console.log('get', await text(await get()));
  console.log('agent', await text(await get(new library.Agent({ keepAlive: true }))));
  console.log('own-ca', await text(await get(new library.Agent({ ca: tls.rootCertificates[0] }))));
  const session = http2.connect(url);
  console.log('http2', await text(session.request({ ...headers, ':path': url.pathname })));
  session.close();
}
