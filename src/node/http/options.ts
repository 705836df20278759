/** The `http` option of a node. */

export interface HttpOptions {
  /** `host:port`. Port 0 picks a free port. */
  readonly address: string;
  /** The TLS certificate, in PEM format. Setting it enables HTTPS. `key` is its private key. */
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
  /** CA certificates, in PEM format. Clients with a certificate signed by one of them need no token. */
  readonly clientCa?: string | undefined;
  /**
   * Each client must send one of these tokens as `Authorization: Bearer <token>`. Without tokens or `clientCa`, a node
   * that has a secret or `tls` serves only probes, metrics and the console's static files.
   */
  readonly tokens?: readonly string[] | undefined;
  /**
   * The URL at which clients can reach this node directly, such as `http://host:port/`. Behind a load balancer, it lets
   * clients send the rest of a transaction straight to this node.
   */
  readonly url?: string | undefined;
  /** @internal Set by `Node.start` if the node has a secret or certificates, which HTTP must not bypass. */
  readonly requiresAuthentication?: boolean | undefined;
}
