import { after } from 'next/server';
import { respond, writeLater } from '../../lib/visit';

export async function GET(request: Request) {
  const action = new URL(request.url).searchParams.get('action');
  if (action !== 'later') return Response.json(await respond(action));
  after(writeLater);
  return Response.json({});
}
