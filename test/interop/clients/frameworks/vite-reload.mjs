// Loads a route in the development server again and again, as edits do.
import { createServer } from 'vite';

const server = await createServer({ server: { middlewareMode: true, ws: false }, appType: 'custom' });
for (let edit = 0; edit < 5; edit++) {
  server.environments.ssr.moduleGraph.invalidateAll();
  await (await server.ssrLoadModule('/app/plain/route.js')).GET();
}
console.log('reloaded');
process.stdin.resume();
