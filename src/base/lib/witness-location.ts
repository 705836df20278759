/** Validates the location of a witness, which every member opens on its own machine. */

import { redactUrl } from './redact.ts';

const MAX_LOCATION_LENGTH = 1000;

/** Returns an error message if the witness location is invalid, or else undefined. */
export function witnessLocationError(location: string): string | undefined {
  if (location.length > MAX_LOCATION_LENGTH || /\p{Cc}|^\s|\s$/u.test(location)) {
    return `invalid witness location: expected one line of at most ${MAX_LOCATION_LENGTH} characters, without surrounding spaces`;
  }
  // Reject credentials, because the location appears in logs and status reports. The message must not quote them.
  if (/^\w+:\/\/[^/]*:.*@|^\w+:\/\/[^/]*@|endpoint=[^&]*@/.test(location)) {
    return 'the witness location contains credentials: give them to each node instead (docs/operations/backup.md)';
  }
  if (/^(?:s3:\/\/[^/]|\/|[a-zA-Z]:[\\/]|\\\\)/.test(location)) return undefined;
  return `invalid witness location "${redactUrl(location)}": expected s3://bucket/path, or the absolute path of a shared directory`;
}
