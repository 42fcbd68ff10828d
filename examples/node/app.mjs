// Answers each request with the database user that served it.
import console from "node:console";
import { createServer } from "node:http";
import { env } from "node:process";
import { Client, createPgPool } from "keyward";
import pg from "pg";

const role = env.LEASE_ROLE;

const secrets = new Client();
const credentials = role ? (await secrets.lease(role)).credentials : secrets.credentials("database/static-creds/web");
const pool = await createPgPool(pg, credentials, { connectionString: env.DATABASE_URL });

createServer(async (_request, response) => {
  try {
    const { rows } = await pool.query("SELECT session_user");
    response.end(rows[0].session_user);
  } catch (error) {
    console.error(String(error));
    response.writeHead(500).end();
  }
}).listen(Number(env.PORT ?? 8000), env.HOST ?? "127.0.0.1");
