import { visit } from '../../lib/server/visit';

export async function GET() {
  return Response.json(await visit());
}
