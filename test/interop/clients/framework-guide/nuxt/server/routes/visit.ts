import { visit } from '../utils/visit';

// oxlint-disable-next-line import/no-default-export -- Nuxt requires it
export default defineEventHandler(visit);
