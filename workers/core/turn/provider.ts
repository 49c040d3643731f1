// Reads from the settings which kinds of ICE server the edge can offer. TURN credentials come from
// cloudflare.ts or coturn.ts.

import type { IceServer } from '../../../protocol/core/edge/bootstrap.ts'
import { isStunUrl, isTurnUrl } from '../settings/parsers.ts'
import type { Settings } from '../settings/settings.ts'

/**
 * Returns only the STUN URLs, which callers without a pass may see. One entry can mix STUN and TURN
 * URLs.
 */
export function stunOnly(servers: readonly IceServer[]): readonly IceServer[] {
  return servers.flatMap(({ urls }) => {
    const stun = [urls].flat().filter(isStunUrl)
    if (stun.length === 0) {
      return []
    }

    return [{ urls: typeof urls === 'string' ? urls : stun }]
  })
}

export function hasTurn(settings: Settings): boolean {
  const configuredUrls = settings.ICE_SERVERS.flatMap(({ urls }) => urls)
  return hasTurnProvider(settings) || configuredUrls.some(isTurnUrl)
}

/**
 * Returns true if the edge issues TURN credentials itself, either for the operator's servers or
 * through Cloudflare.
 */
export const hasTurnProvider = ({ TURN_URLS, TURN_KEY_ID }: Settings) =>
  TURN_URLS.length > 0 || TURN_KEY_ID !== ''
