// Finds or creates the secret of the backend's identity, from which the keys of the rooms'
// documents are derived. The *backend* is the Durable Object that acts for the application's
// server.
//
// The secret must never change. So we store the first one permanently, both in the backend's object
// and in the object of the user directory. It thus survives a change of IDENTITY_SECRET, and the
// loss of either object.

import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { type BackendHost, readValue } from '../../../protocol/server/backend-host.ts'
import { openSuite } from '../../core/internals.ts'

const SECRET_KEY = 'secret'

export async function backendSecret(host: BackendHost): Promise<Uint8Array> {
  const stored = readValue(host.store, SECRET_KEY)
  const offered = toBase64url(stored ?? (await newSecret(host)))

  // The directory stores the first secret that it is offered, and always answers with that one.
  const inDirectory = await host.safeguard.keepSecret(offered)

  if (stored !== undefined && inDirectory !== offered) {
    const problem =
      "the backend's keys are not those in the user directory, since only one of them was restored"
    throw new WaypostError('identity-conflict', problem, {
      hint: 'Restore both from the same backup, with `waypost restore --replace`.',
    })
  }

  const secret = fromBase64url(inDirectory) as Uint8Array
  if (stored === undefined) {
    host.store.write(new Map([[SECRET_KEY, secret]]))
  }

  return secret
}

/**
 * Creates the secret. If IDENTITY_SECRET is set, we derive it from that, so that even an edge that
 * has lost all of its data gets the same secret again. The label differs from that of users'
 * secrets, so no user id yields the same one.
 */
async function newSecret({ env, network }: BackendHost): Promise<Uint8Array> {
  const { hash, random } = await openSuite()
  if (!env.IDENTITY_SECRET) {
    return random(SIZES.hash)
  }

  return hash.hmac(utf8(env.IDENTITY_SECRET), utf8(`waypost/1 backend identity ${network}`))
}
