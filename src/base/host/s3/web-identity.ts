/** Exchanges a web identity token, such as that of a Kubernetes service account, for temporary credentials. */

import { DqliteError } from '../../lib/errors.ts';
import { validateCredentials } from './credentials.ts';
import { xmlText, errorField, errorText, sendHttpRequest, type HttpResponse } from './http.ts';
import { readToken } from './key-file.ts';
import { systemErrorText } from '../system-text.ts';
import { sleep } from '../timers.ts';
import type { Clock, S3Keys } from '../types.ts';

export interface WebIdentity {
  readonly tokenFile: string;
  /** The ARN of the role. AWS requires it; other servers may derive the role from the token. */
  readonly role: string | undefined;
  readonly sessionName: string;
  readonly endpoint: URL;
}

/** The delays between attempts. AWS recommends a retry if STS cannot reach the identity provider. */
const RETRY_DELAYS_MS = [200, 1000];
const TRANSIENT_CODES = /^(?:IDPCommunicationError|Throttling)/;

/** Calls AssumeRoleWithWebIdentity, which is not signed. Rejects with DqliteError. */
export async function assumeRole(
  { tokenFile, role, sessionName, endpoint }: WebIdentity,
  clock: Clock,
): Promise<S3Keys> {
  for (let attempt = 0; ; attempt++) {
    // Reread the token on each attempt, because the kubelet rotates it.
    const token = readToken(tokenFile);
    const form = new URLSearchParams({
      ...{ Action: 'AssumeRoleWithWebIdentity', Version: '2011-06-15', RoleSessionName: sessionName },
      ...{ WebIdentityToken: token, ...(role === undefined ? {} : { RoleArn: role }) },
    });
    const body = Buffer.from(form.toString());
    const headers = { 'Content-Type': 'application/x-www-form-urlencoded', 'Content-Length': body.length };
    const outcome = await sendHttpRequest({
      origin: endpoint,
      method: 'POST',
      path: endpoint.pathname,
      headers,
      body,
    }).catch(systemErrorText);
    if (typeof outcome !== 'string' && outcome.status === 200) return parseStsCredentials(outcome, endpoint);
    const isTransient =
      typeof outcome === 'string' ||
      outcome.status >= 500 ||
      outcome.status === 429 ||
      TRANSIENT_CODES.test(errorField(outcome, 'Code') ?? '');
    const pauseMs = isTransient ? RETRY_DELAYS_MS[attempt] : undefined;
    if (pauseMs === undefined) {
      // Redact the token, which a server may quote in its error message.
      const reason =
        typeof outcome === 'string'
          ? outcome
          : errorText({ ...outcome, body: Buffer.from(outcome.body.toString().replaceAll(token, '...')) });
      throw new DqliteError('IO', `STS at ${endpoint.host} did not accept the token in ${tokenFile}: ${reason}`, {
        hint: isTransient
          ? 'check the STS endpoint'
          : 'check the role, its trust policy, and the audience of the token',
      });
    }
    await sleep(clock, pauseMs, true);
  }
}

function parseStsCredentials({ body }: HttpResponse, endpoint: URL): S3Keys {
  const [id, secret, session, expires] = ['AccessKeyId', 'SecretAccessKey', 'SessionToken', 'Expiration'].map(name =>
    xmlText(body.toString(), name)?.trim(),
  );
  return validateCredentials(
    { id, secret, session, expires: new Date(expires ?? Number.NaN) },
    `the STS response from ${endpoint.host}`,
  );
}
