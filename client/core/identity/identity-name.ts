// Names the stored identity of a logged-in user.

import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { nativeHash } from '../../../protocol/core/crypto/webcrypto.ts'
import { IDENTITY_NAME_LENGTH_MAX } from '../../../protocol/core/identity/storage/limits.ts'
import { requireSubtle } from '../base/platform.ts'

/** An identity's name must be short and printable, whereas a user id can be any string. */
export async function toIdentityName(userId: string): Promise<string> {
  const name = userId.isWellFormed() ? encodeURIComponent(userId) : undefined
  if (name !== undefined && name.length <= IDENTITY_NAME_LENGTH_MAX) {
    return name
  }

  const hash = nativeHash(requireSubtle('identities'))
  const digest = await hash.sha256(utf8(JSON.stringify(userId)))
  return `#${toBase64url(digest)}`
}
