import { respond, writeLater } from '../utils/visit';

// oxlint-disable-next-line import/no-default-export -- Nuxt requires it
export default defineEventHandler(event => {
  const action = getRequestURL(event).searchParams.get('action');
  if (action !== 'later') return respond(action);
  useNitroApp().hooks.hook('close', writeLater);
  return {};
});
