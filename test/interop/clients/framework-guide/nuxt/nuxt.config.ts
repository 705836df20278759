// Prerendering runs the plugins during the build.
// oxlint-disable-next-line import/no-default-export -- Nuxt requires it
export default { nitro: { prerender: { routes: ['/'] } } };
