// Gets credentials from Cloudflare's TURN service with the deployment's key: POST turn/keys/:id/credentials/generate-ice-servers
// (developers.cloudflare.com/realtime/turn/generate-credentials, 2026-11). Peers learn no details of failures.

import { type IceServer, parseIceServers } from '../../../protocol/core/edge/bootstrap.ts'
import { TURN_UPSTREAM_BYTES_MAX, TURN_UPSTREAM_MS } from '../../../protocol/core/edge/turn/limits.ts'
import { readAtMost } from '../request-body.ts'

/** `turn-refused`: the service refused. `turn-unavailable`: it did not answer, or is overloaded. */
export type UpstreamFailure = 'turn-refused' | 'turn-unavailable'

export async function cloudflareServers(
  address: URL,
  token: string,
  lifetimeMs: number,
): Promise<readonly IceServer[] | UpstreamFailure> {
  let response: Response
  let body: Uint8Array | undefined
  try {
    response = await fetch(address, {
      method: 'POST',
      headers: { Authorization: `Bearer ${token}`, 'Content-Type': 'application/json' },
      body: JSON.stringify({ ttl: Math.floor(lifetimeMs / 1_000) }),
      // No redirects, because they would get the token.
      redirect: 'manual',
      signal: AbortSignal.timeout(TURN_UPSTREAM_MS),
    })
    body = await readAtMost(response, TURN_UPSTREAM_BYTES_MAX)
  } catch {
    return 'turn-unavailable'
  }
  if (response.status === 429 || response.status >= 500) return 'turn-unavailable'
  if (!response.ok || body === undefined) return 'turn-refused'
  const servers = parseIceServers(iceServersOf(new TextDecoder().decode(body)))
  const usable = servers?.map(withoutBlocked).filter(({ urls }) => urls.length > 0) ?? []
  return usable.some(({ username, credential }) => username && credential) ? usable : 'turn-refused'
}

function iceServersOf(text: string): unknown {
  try {
    return (JSON.parse(text) as { iceServers?: unknown } | null)?.iceServers
  } catch {
    return undefined
  }
}

/** Browsers never use port 53, but wait for it. */
function withoutBlocked(server: IceServer): IceServer {
  const { urls } = server
  const list = typeof urls === 'string' ? [urls] : urls
  return { ...server, urls: list.filter((url) => !/:53(\?|$)/.test(url)) }
}
