import { respond } from '../../lib/server/visit';

export async function GET({ url }: { url: URL }) {
  return Response.json(await respond(url.searchParams.get('action')));
}
