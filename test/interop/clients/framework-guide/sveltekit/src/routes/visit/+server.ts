import { respond, writeLater } from '../../lib/server/visit';

export async function GET({ url }: { url: URL }) {
  const action = url.searchParams.get('action');
  if (action !== 'later') return Response.json(await respond(action));
  process.once('sveltekit:shutdown', writeLater);
  return Response.json({});
}
