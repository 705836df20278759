/** The version of this package. It is a constant because bundlers do not include package.json. A test compares the two. */
export const VERSION = '1.0.0-rc.6';
