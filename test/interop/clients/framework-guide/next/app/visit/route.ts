import { visit } from '../../lib/visit';

export async function GET() {
  return Response.json(await visit());
}
