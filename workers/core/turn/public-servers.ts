// The part of the ICE servers that callers without a pass may see. GET /v1/turn has the rest.

import type { IceServer } from '../../../protocol/core/edge/bootstrap.ts'
import { isStunUrl, isTurnUrl } from '../settings/parsers.ts'
import type { Settings } from '../settings/settings.ts'
import { turnProvider } from './provider.ts'

/** Removes TURN addresses and all credentials. One entry may have addresses of both kinds. */
export function stunOnly(servers: readonly IceServer[]): readonly IceServer[] {
  return servers.flatMap(({ urls }) => {
    const stun = [urls].flat().filter(isStunUrl)
    return stun.length === 0 ? [] : [{ urls: typeof urls === 'string' ? urls : stun }]
  })
}

export function hasTurn(settings: Settings): boolean {
  return (
    turnProvider(settings) !== undefined || settings.ICE_SERVERS.flatMap(({ urls }) => urls).some(isTurnUrl)
  )
}
