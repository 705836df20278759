/** Reads the `DQLITE_S3_*` variables. The SQL shell uses this too, so it must not import the node. */

import type { S3Options } from '../../base/host/index.ts';
import { readEnvOptional, readEnvStrict, type Environment } from '../../base/lib/environment.ts';

/** The variables of the two ways to authenticate to S3. An option for one way disables the variables of the other. */
const ACCESS_KEY_VARIABLES = { keysFile: 'DQLITE_S3_KEYS_FILE', profile: 'DQLITE_S3_PROFILE' };
const WEB_IDENTITY_VARIABLES = {
  tokenFile: 'DQLITE_S3_TOKEN_FILE',
  role: 'DQLITE_S3_ROLE',
  stsEndpoint: 'DQLITE_S3_STS_ENDPOINT',
};
const SERVER_VARIABLES = { region: 'DQLITE_S3_REGION', addressing: 'DQLITE_S3_ADDRESSING' };

/** Fills in omitted S3 options from the environment. Throws TypeError for a malformed endpoint. */
export function withS3Variables<Place extends S3Options>(place: Place, env: Environment): Place {
  const hasAny = (variables: object): boolean =>
    Object.keys(variables).some(name => place[name as keyof S3Options] !== undefined);
  const variables = {
    ...SERVER_VARIABLES,
    ...(place.keys === undefined && !hasAny(WEB_IDENTITY_VARIABLES) && ACCESS_KEY_VARIABLES),
    ...(place.keys === undefined && !hasAny(ACCESS_KEY_VARIABLES) && WEB_IDENTITY_VARIABLES),
  };
  const settings = Object.entries(variables).map(([name, variable]) => [
    name,
    place[name as keyof S3Options] ?? readEnvOptional(env, variable),
  ]);
  const endpoint = place.endpoint ?? readEnvStrict(env, 'DQLITE_S3_ENDPOINT');
  return { ...place, ...Object.fromEntries(settings), endpoint };
}
