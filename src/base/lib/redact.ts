/** Keeps credentials out of errors that quote an invalid option (design rules, "Credentials"). */

/** Returns a URL or address without its user information and the values of its parameters. It need not be valid. */
export const redactUrl = (text: string): string =>
  text.replace(/([?&][^=&]*=)[^&]+/g, '$1***').replace(/^(\w+:\/+)?[^]+@/, '$1***@');
