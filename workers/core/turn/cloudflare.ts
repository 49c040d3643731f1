// Gets TURN credentials from Cloudflare's TURN service, for a deployment that has set TURN_KEY_ID.

import { parseJsonFields } from '../../../protocol/core/base/json.ts'
import { readStream } from '../../../protocol/core/base/read-stream.ts'
import { type IceServer, parseIceServers } from '../../../protocol/core/edge/bootstrap.ts'
import { fixedLimits } from '../../../protocol/core/edge/settings/fixed-limits.ts'
import { TURN_API_BASE, turnCredentialsUrl } from '../../../protocol/core/edge/turn/cloudflare.ts'
import {
  TURN_LIFETIME_MS,
  TURN_UPSTREAM_BYTES_MAX,
  TURN_UPSTREAM_MS,
} from '../../../protocol/core/edge/turn/limits.ts'
import type { EdgeContext } from '../feature.ts'
import { settings } from '../settings/settings.ts'

/**
 * `turn-refused` means that the service rejected our request, and `turn-unavailable` that it is
 * unreachable or overloaded.
 */
export type UpstreamFailure = 'turn-refused' | 'turn-unavailable'

export function isUpstreamFailure(result: object | UpstreamFailure): result is UpstreamFailure {
  return typeof result === 'string'
}

const IDENTIFIER_LENGTH_MAX = 128

/**
 * Gets credentials from Cloudflare's TURN service with the deployment's key
 * (developers.cloudflare.com/realtime/turn/generate-credentials, 2026-11). The details of a failure
 * are not passed on to peers.
 *
 * Cloudflare's analytics attribute the traffic of these credentials to `holder`. That is a plain
 * id, so that the operator can ban it. Cloudflare runs the edge, and sees the id there anyway.
 */
export async function fetchCloudflareServers(
  c: EdgeContext,
  holder: string,
): Promise<readonly IceServer[] | UpstreamFailure> {
  const { TURN_KEY_ID, TURN_KEY_API_TOKEN } = settings(c.env)
  const limits = fixedLimits({ TURN_API_BASE, TURN_LIFETIME_MS }, c.env)
  const address = turnCredentialsUrl(limits.TURN_API_BASE, TURN_KEY_ID)

  let response: Response
  let body: Uint8Array | undefined

  try {
    response = await fetch(address, {
      method: 'POST',
      headers: {
        Authorization: `Bearer ${TURN_KEY_API_TOKEN}`,
        'Content-Type': 'application/json',
      },
      body: JSON.stringify({
        ttl: Math.floor(limits.TURN_LIFETIME_MS / 1_000),
        customIdentifier: holder.slice(0, IDENTIFIER_LENGTH_MAX),
      }),
      // Following a redirect would leak the API token.
      redirect: 'manual',
      signal: AbortSignal.timeout(TURN_UPSTREAM_MS),
    })

    body = await readStream(response.body, TURN_UPSTREAM_BYTES_MAX)
  } catch (error) {
    // The request's line in the log will show this error.
    c.get('meter').recordFailure({ activity: "calling Cloudflare's TURN service", error })
    return 'turn-unavailable'
  }

  if (response.status === 429 || response.status >= 500) {
    return 'turn-unavailable'
  }

  if (!response.ok || body === undefined) {
    return 'turn-refused'
  }

  const fields = parseJsonFields(new TextDecoder().decode(body))
  const servers = parseIceServers(fields?.iceServers) ?? []
  const usable = servers.map(withoutBlockedPort).filter(({ urls }) => urls.length > 0)

  const hasCredentials = usable.some(({ username, credential }) => username && credential)
  return hasCredentials ? usable : 'turn-refused'
}

/**
 * Removes URLs on port 53. Browsers block that port, but still wait for the connection attempt to
 * time out.
 */
function withoutBlockedPort(server: IceServer): IceServer {
  return { ...server, urls: [server.urls].flat().filter((url) => !/:53(\?|$)/.test(url)) }
}
