// Names the stored identity of a logged-in user. A device keeps a separate identity, with all its
// data, for each network in which the user has logged in.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { DEFAULT_NETWORK } from '../../../protocol/core/base/names.ts'
import { nativeHash } from '../../../protocol/core/crypto/webcrypto.ts'
import { IDENTITY_NAME_LENGTH_MAX } from '../../../protocol/core/identity/storage/identity-record.ts'
import { requireSubtle } from '../base/platform.ts'

/** The same user id in another network is another user. */
export interface NetworkUser {
  readonly network: string
  readonly userId: string
}

/** Matches an optional network, and a result of `encodeURIComponent`. Neither contains a slash. */
const READABLE_NAME = /^(?:([^/]+)\/)?((?:[\w.!~*'()-]|%[0-9A-F]{2})+)$/

/** Returns the user as `network/userId`, the form in which we compare users and remember them. */
export function formatUser({ network, userId }: NetworkUser): string {
  return `${network}/${userId}`
}

export function parseUser(text: string): NetworkUser {
  const [network = '', ...userIdParts] = text.split('/')
  return { network, userId: userIdParts.join('/') }
}

/** An identity's name must be short and printable, whereas a user id can be any string. */
export async function toIdentityName({ network, userId }: NetworkUser): Promise<string> {
  const prefix = network === DEFAULT_NETWORK ? '' : `${network}/`
  const name = userId.isWellFormed() ? prefix + encodeURIComponent(userId) : undefined
  if (name !== undefined && name.length <= IDENTITY_NAME_LENGTH_MAX) {
    return name
  }

  const hash = nativeHash(requireSubtle('identities'))
  const digest = await hash.sha256(utf8(JSON.stringify([network, userId])))
  return `#${toBase64url(digest)}`
}

/** Reverses `toIdentityName`. Returns undefined if the name is a hash, or is not that of a user. */
export function fromIdentityName(name: string): NetworkUser | undefined {
  const [, network = DEFAULT_NETWORK, encodedId] = READABLE_NAME.exec(name) ?? []
  return encodedId === undefined ? undefined : { network, userId: decodeURIComponent(encodedId) }
}
