// Prerendering runs the hooks during the build.
export const prerender = true;
export const GET = () => new Response('static');
