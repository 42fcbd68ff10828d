// A small client of the API, for preparing data and for checking the effect of a click.

/** Returns functions that call `/v1/PATH` with the token. They return the parsed body, and throw unless the status is 2xx. */
export function client(address, token) {
  const send = (method, path, body, headers = {}) =>
    fetch(`${address}/v1/${path}`, {
      method,
      headers: { ...(token && { 'X-Vault-Token': token }), ...(body && { 'Content-Type': 'application/json' }), ...headers },
      body: body && JSON.stringify(body),
    });
  const call = (method) => async (path, body, headers) => {
    const response = await send(method, path, body, headers);
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${text}`);
    return text ? JSON.parse(text) : null;
  };
  const status = async (method, path, body) => {
    const response = await send(method, path, body);
    await response.arrayBuffer();
    return response.status;
  };
  return { get: call('GET'), post: call('POST'), put: call('PUT'), delete: call('DELETE'), status };
}
