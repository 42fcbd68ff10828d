// An OpenID provider with one person. The browser sees it as another site, so strict cookies stay away from its redirect.

import { generateKeyPairSync, sign } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';

const encode = (value) => Buffer.from(JSON.stringify(value)).toString('base64url');

/** Starts the provider, which adds the claims of `email` for that scope. Returns `issuer`, the `site` that browsers visit, and `stop()`. */
export async function startProvider(subject, email = {}) {
  const { publicKey, privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  const server = createServer();
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const issuer = `http://127.0.0.1:${server.address().port}`;
  const site = `http://localhost:${server.address().port}`;
  let authorization;

  const endpoints = {
    '/.well-known/openid-configuration': () => ({
      issuer,
      authorization_endpoint: `${site}/authorize`,
      token_endpoint: `${issuer}/token`,
      jwks_uri: `${issuer}/keys`,
      id_token_signing_alg_values_supported: ['RS256'],
    }),
    '/keys': () => ({ keys: [{ ...publicKey.export({ format: 'jwk' }), kid: 'key', alg: 'RS256', use: 'sig' }] }),
    '/authorize': (query) => {
      authorization = Object.fromEntries(query);
      const answer = new URLSearchParams({ state: authorization.state, code: 'code' });
      return `<link rel="icon" href="data:,"><main><a href="${authorization.redirect_uri}?${answer}">Agree</a></main>`;
    },
    '/token': () => {
      const now = Math.floor(Date.now() / 1000);
      const claims = { iss: issuer, sub: subject, aud: authorization.client_id, nonce: authorization.nonce, iat: now, exp: now + 300 };
      if (authorization.scope.split(' ').includes('email')) Object.assign(claims, email);
      const signed = `${encode({ alg: 'RS256', kid: 'key' })}.${encode(claims)}`;
      const signature = sign('sha256', Buffer.from(signed), privateKey).toString('base64url');
      return { token_type: 'Bearer', access_token: 'unused', id_token: `${signed}.${signature}` };
    },
  };
  server.on('request', (request, response) => {
    const { pathname, searchParams } = new URL(request.url, issuer);
    const body = endpoints[pathname]?.(searchParams);
    const isPage = typeof body === 'string';
    response.writeHead(body ? 200 : 404, { 'Content-Type': isPage ? 'text/html' : 'application/json' });
    response.end(isPage ? body : JSON.stringify(body));
  });
  const stop = () => {
    server.close();
    server.closeAllConnections();
  };
  return { issuer, site, stop };
}
