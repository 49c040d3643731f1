// Recognizes a peer by its *pass*, the credential that proves its id, before its request has been
// routed. The defences against floods use this to spare known peers.

import { isAdmissionRefusal } from '../../../protocol/core/admission/challenge.ts'
import { checkPass } from '../../../protocol/core/admission/pass.ts'
import { DEFAULT_NETWORK } from '../../../protocol/core/base/names.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { offeredPass } from '../../../protocol/core/room/upgrade-headers.ts'
import { getKeyRing, hash } from '../admission-context.ts'
import { readBearer } from '../bearer.ts'
import type { Env } from '../feature.ts'
import { splitCredentials } from './authorization.ts'

/** Returns the peer's network and id if the request carries a valid pass. */
export async function findPassHolder(request: Request, env: Env): Promise<string | undefined> {
  // The credentials are a pass, which may be followed by a token.
  const credentials =
    offeredPass(request.headers.get('Sec-WebSocket-Protocol')) ?? readBearer(request)
  if (credentials === undefined) {
    return undefined
  }

  const network = new URL(request.url).searchParams.get('network') ?? DEFAULT_NETWORK
  const ring = await getKeyRing(env)
  const pass = await checkPass(
    hash,
    ring,
    splitCredentials(credentials).pass,
    { network },
    Date.now(),
  )

  return isAdmissionRefusal(pass) ? undefined : `${network}/${peerIdText(pass.subject)}`
}
