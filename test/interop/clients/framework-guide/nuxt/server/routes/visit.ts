import { respond } from '../utils/visit';

// oxlint-disable-next-line import/no-default-export -- Nuxt requires it
export default defineEventHandler(event => respond(getRequestURL(event).searchParams.get('action')));
