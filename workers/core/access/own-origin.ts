// Checks that a request's host really belongs to this edge. To get a pass, a client signs the
// origin that it is calling. If the edge trusted any Host header, a malicious server could forward
// a client's signature for its own origin to this edge, and keep the pass that comes back.

const LOOPBACK = /^(localhost|127(\.\d+){3}|\[::1\])$/

/** Hosts that cannot belong to a server on the public internet. */
const PRIVATE_HOSTS = [
  // Names without a dot, and reserved names (RFC 6761, 6762, 8375).
  /^[\w-]+$/,
  /\.(localhost|local|internal|test|example|home\.arpa)$/,
  // Private, shared and link-local addresses (RFC 1918, 6598, 3927, 4193).
  /^(0|10)(\.\d+){3}$/,
  /^(192\.168|169\.254|172\.(1[6-9]|2\d|3[01])|100\.(6[4-9]|[7-9]\d|1[01]\d|12[0-7]))(\.\d+){2}$/,
  /^\[f[cd][\da-f]{2}:/,
  // Addresses for documentation (RFC 5737), which network labs use.
  /^(192\.0\.2|198\.51\.100|203\.0\.113)\.\d+$/,
]

/**
 * `listed` holds the origins from the EDGE_ORIGINS setting. Loopback origins are always accepted,
 * so that a deployment's settings also work locally.
 */
export function isOwnOrigin(request: Request, listed: ReadonlySet<string>): boolean {
  const { origin, hostname, protocol } = new URL(request.url)
  if (LOOPBACK.test(hostname)) {
    return true
  }

  if (listed.size > 0) {
    return listed.has(origin)
  }

  // Cloudflare routes only the Worker's own hostnames to it. We recognize Cloudflare by HTTPS
  // together with a data centre code: bare workerd provides no such code, and wrangler provides one
  // but serves plain HTTP.
  const isRoutedByCloudflare = protocol === 'https:' && request.cf?.colo !== undefined
  return isRoutedByCloudflare || isLocalHost(hostname)
}

const isLocalHost = (hostname: string) =>
  [LOOPBACK, ...PRIVATE_HOSTS].some((pattern) => pattern.test(hostname))

/**
 * True if the edge runs on the developer's machine or network, and the calling page is on the
 * public internet or hides its origin.
 */
export function isPublicPageAtLocalEdge({ url, headers }: Request): boolean {
  const origin = headers.get('Origin')
  if (origin === null || !isLocalHost(new URL(url).hostname)) {
    return false
  }

  return !isLocalHost(URL.parse(origin)?.hostname ?? '')
}
