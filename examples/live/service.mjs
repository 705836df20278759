/**
 * A shared to-do list. Three instances each embed a database node, and every open page shows each change at once.
 * ADDRESS is the address of this instance's node, such as 127.0.0.1:9001. CLUSTER lists all three, separated by commas.
 * PORT is the port for browsers. docs/guides/live-queries.md has the commands to run it.
 */

import http from 'node:http';
import { once } from 'node:events';
import { json } from 'node:stream/consumers';
import { Node } from 'dqlite-node';

const { ADDRESS: address, CLUSTER: cluster, PORT: port = '8080' } = process.env;

const node = await Node.start({ address, directory: `data-${port}`, join: cluster.split(',') });
const db = await node.connect('todo.db', { acquireTimeoutMs: 60_000 });
await db.cluster.bootstrap(); // does nothing if the cluster exists
await db.exec('CREATE TABLE IF NOT EXISTS todo (id TEXT PRIMARY KEY, text TEXT NOT NULL, done BOOLEAN NOT NULL)');

const PAGE = `<!doctype html>
<html lang="en"><meta charset="utf-8"><title>To do</title>
<form><input name="text" aria-label="New item" required autofocus> <button>Add</button></form>
<ul></ul>
<script type="module">
  const [form, list] = document.querySelectorAll('form, ul');
  // Saving the same item twice is harmless, so the page retries after a failover.
  async function save(item) {
    const response = await fetch('/todo', { method: 'PUT', body: JSON.stringify(item) }).catch(() => undefined);
    if (response === undefined || response.status === 503) setTimeout(save, 200, item);
  }
  form.onsubmit = event => {
    event.preventDefault();
    save({ id: crypto.randomUUID(), text: form.text.value, done: false });
    form.reset();
  };
  new EventSource('/todo').onmessage = ({ data }) => {
    list.replaceChildren();
    for (const item of JSON.parse(data)) {
      const box = Object.assign(document.createElement('input'), { type: 'checkbox', checked: item.done });
      box.onchange = () => save({ ...item, done: box.checked });
      list.appendChild(document.createElement('li')).appendChild(document.createElement('label')).append(box, item.text);
    }
  };
</script>`;

/** All open pages share one query, which runs again only after a commit that may have changed its rows. */
async function streamItems(response) {
  const left = new AbortController();
  const { signal } = left;
  response.on('close', () => left.abort());
  response.writeHead(200, { 'content-type': 'text/event-stream' });
  for await (const rows of db.sql`SELECT * FROM todo ORDER BY rowid DESC LIMIT 100`.live({ signal })) {
    // A slow browser skips to the latest rows.
    if (!response.write(`data: ${JSON.stringify(rows)}\n\n`)) await once(response, 'drain', { signal });
  }
}

async function saveItem(request, response) {
  const { id, text, done } = (await json(request).catch(() => null)) ?? {};
  if (typeof id !== 'string' || typeof text !== 'string') return void response.writeHead(400);
  await db.sql`INSERT INTO todo VALUES (${id}, ${text}, ${done === true}) ON CONFLICT DO UPDATE SET done = excluded.done`;
}

const server = http.createServer(async (request, response) => {
  try {
    if (request.url !== '/todo') response.writeHead(200, { 'content-type': 'text/html' }).write(PAGE);
    else if (request.method === 'PUT') await saveItem(request, response);
    else await streamItems(response);
  } catch (error) {
    if (!response.closed) console.error(error.message);
    if (!response.headersSent) response.writeHead(503);
  }
  response.end(); // an EventSource reconnects by itself
});
server.listen(Number(port), '127.0.0.1', () => console.log(`ready http://127.0.0.1:${port}`));
