// An endpoint signs its frames with an Ed25519 connection key, and its credentials prove that this
// key belongs to its peer id and its connection id. Anyone can check them, without the edge.
//
// An ephemeral identity has only one endpoint, which uses the identity's own key. A persistent one
// certifies a new key for each endpoint. A thief of the identity, or a device that has been
// removed, therefore cannot take the place of an endpoint that others already trust.
//
//   ephemeral    preimage 65 ‖ hash of the session secret 16
//   persistent   the same ‖ connection key 32 ‖ compact signature of that key 64

import * as t from '../base/formats/basic-codecs.ts'
import { concat, equalBytes } from '../base/formats/bytes.ts'
import { CONTEXTS } from '../crypto/contexts.ts'
import { compactSignedBytes, isEphemeral, KEY_HEADER_BYTES } from '../crypto/identity-keys.ts'
import { type IdentityKey, SIZES, type Suite } from '../crypto/suite.ts'
import { SESSION_BYTES } from '../wire/join-request.ts'
import { hashSessionSecret, peerIdOfPreimage, type Signer, sessionIdOf } from './keys.ts'

const CONNECTION_KEY_BYTES = 32
const SECRET_HASH_AT = SIZES.idPreimage
const CONNECTION_KEY_AT = SECRET_HASH_AT + SESSION_BYTES
const CERTIFICATE_AT = CONNECTION_KEY_AT + CONNECTION_KEY_BYTES

/** Reads credentials from the start of a frame. Their first byte implies their length. */
export const CREDENTIALS: t.Codec<Uint8Array> = {
  write: t.rest.write,
  read: (from) => {
    const start = from.bytes(CONNECTION_KEY_AT)
    const remainingBytes = isEphemeral(start) ? 0 : CONNECTION_KEY_BYTES + SIZES.compactSignature

    return concat([start, from.bytes(remainingBytes)])
  },
}

/** An endpoint's peer id and connection id, as bytes. */
export interface EndpointIds {
  readonly peer: Uint8Array
  readonly session: Uint8Array
}

export interface ConnectionKey {
  readonly credentials: Uint8Array
  sign(context: Uint8Array, message: Uint8Array): Promise<Uint8Array>
}

/** Resolves to true if the endpoint has signed the message with its connection key. */
export type Verify = (
  context: Uint8Array,
  message: Uint8Array,
  signature: Uint8Array,
) => Promise<boolean>

/** Creates the keys and the session of a new endpoint. */
export async function createSession(suite: Suite, { key, id }: Signer) {
  const { publicKey, certified, sign } = await createConnectionKey(suite, key)

  const sessionSecret = concat([suite.random(SESSION_BYTES), publicKey])
  const secretHash = await hashSessionSecret(suite.hash, sessionSecret)
  const session = await sessionIdOf(suite.hash, id, secretHash, publicKey)

  const credentials = concat([key.preimage, secretHash, ...certified])
  const connectionKey: ConnectionKey = { credentials, sign }
  return { session, sessionSecret, connectionKey }
}

async function createConnectionKey(suite: Suite, identityKey: IdentityKey) {
  const { preimage, signCompact } = identityKey
  if (isEphemeral(preimage)) {
    return { publicKey: readIdentityKey(preimage), certified: [], sign: signCompact }
  }

  // WebKitGTK refuses a seed that begins with a zero byte.
  const seed = suite.random(SIZES.signatureSeed)
  seed[0] ||= 1

  const { publicKey, sign } = await suite.ed25519.signingKey(seed)
  const certificate = await signCompact(CONTEXTS.connectionKey, publicKey)

  return {
    publicKey,
    certified: [publicKey, certificate],
    sign: (context: Uint8Array, message: Uint8Array) =>
      sign(compactSignedBytes(preimage, context, message)),
  }
}

/**
 * Resolves to undefined unless the credentials, as `CREDENTIALS` reads them, are the endpoint's.
 */
export async function checkCredentials(
  { hash, ed25519 }: Pick<Suite, 'hash' | 'ed25519'>,
  { peer, session }: EndpointIds,
  credentials: Uint8Array,
): Promise<Verify | undefined> {
  const preimage = credentials.subarray(0, SECRET_HASH_AT)
  const secretHash = credentials.subarray(SECRET_HASH_AT, CONNECTION_KEY_AT)
  const certificate = credentials.subarray(CERTIFICATE_AT)

  const identityKey = readIdentityKey(preimage)
  const hasOwnKey = !isEphemeral(preimage)
  const connectionKey = hasOwnKey
    ? credentials.subarray(CONNECTION_KEY_AT, CERTIFICATE_AT)
    : identityKey

  const verifyWith =
    (publicKey: Uint8Array): Verify =>
    (context, message, signature) =>
      ed25519
        .verify(publicKey, signature, compactSignedBytes(preimage, context, message))
        .catch(() => false) // The key or the signature is malformed.

  const [claimedPeer, claimedSession, isCertified] = await Promise.all([
    peerIdOfPreimage(hash, preimage),
    sessionIdOf(hash, peer, secretHash, connectionKey),
    !hasOwnKey || verifyWith(identityKey)(CONTEXTS.connectionKey, connectionKey, certificate),
  ])

  const isValid = equalBytes(claimedPeer, peer) && equalBytes(claimedSession, session)
  return isValid && isCertified ? verifyWith(connectionKey) : undefined
}

/** The identity's Ed25519 key follows the byte that holds its kind. */
function readIdentityKey(preimage: Uint8Array): Uint8Array {
  return preimage.subarray(1, KEY_HEADER_BYTES)
}
