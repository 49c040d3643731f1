// A persistent identity has two signing keys, which derive from one seed. ML-DSA signs whatever
// must resist a quantum computer. Ed25519 makes the compact signatures of frames that are too small
// and too frequent for that. Both public keys travel as one byte string, and the peer id commits to
// it:
//
//   header      kind 1 ‖ Ed25519 key 32
//   public key  header ‖ ML-DSA key 1952
//   preimage    header ‖ SHA-256(ML-DSA key)
//
// The peer id is a hash of the preimage, so 65 bytes prove which Ed25519 key belongs to an id.
//
// Anyone can combine a key of someone else with a key of their own, which gives a new id. Neither
// kind of signature may be valid for that id. ML-DSA therefore signs the header along with the
// message (it covers its own public key anyway), and Ed25519 signs the preimage.
//
// An ephemeral identity has only the Ed25519 key, which makes both kinds of signature. Zeros take
// the place of the ML-DSA key and its hash, and pad each signature, so that all formats have one
// size. The kind is part of the id, so nobody can pass off a persistent identity as ephemeral.

import { concat } from '../base/formats/bytes.ts'
import { ED25519_SEED_LABEL, ML_DSA_SEED_LABEL } from './contexts.ts'
import type { Ed25519, Ed25519Key } from './ed25519.ts'
import {
  checkSize,
  type Hash,
  type IdentityKey,
  type IdentityKind,
  type MlDsa,
  SIZES,
  type Signatures,
} from './suite.ts'

const KIND_BYTE: Readonly<Record<IdentityKind, number>> = { ephemeral: 0, persistent: 1 }
export const KEY_HEADER_BYTES = 33

/** Stands where a compact signature has the kind of its identity, and differs from every kind. */
const PADDED_SIGNATURE_MARK = /* @__PURE__ */ Uint8Array.of(0xff)

/** Takes a public key or a preimage, because both begin with the header. */
export function isEphemeral(key: Uint8Array): boolean {
  return key[0] === KIND_BYTE.ephemeral
}

/** Simulations pass smaller `sizes`. */
export function identitySignatures(
  hash: Hash,
  mlDsa: MlDsa,
  ed25519: Ed25519,
  sizes: Readonly<Record<'signaturePublicKey' | 'signature', number>> = SIZES,
): Signatures {
  async function createEphemeralKey(seed: Uint8Array): Promise<IdentityKey> {
    const ed25519Key = await importEd25519Seed(ed25519, seed.slice())
    const header = concat([Uint8Array.of(KIND_BYTE.ephemeral), ed25519Key.publicKey])
    const preimage = padWithZeros(header, SIZES.idPreimage)

    return {
      publicKey: padWithZeros(header, sizes.signaturePublicKey),
      preimage,
      async sign(context, message) {
        const signature = await ed25519Key.sign(paddedSignedBytes(header, context, message))
        return padWithZeros(signature, sizes.signature)
      },
      signCompact: (context, message) =>
        ed25519Key.sign(compactSignedBytes(preimage, context, message)),
    }
  }

  async function createPersistentKey(seed: Uint8Array): Promise<IdentityKey> {
    const [mlDsaSeed, ed25519Seed] = await Promise.all([
      hash.expand(seed, ML_DSA_SEED_LABEL, SIZES.signatureSeed),
      hash.expand(seed, ED25519_SEED_LABEL, SIZES.signatureSeed),
    ])

    // Ed25519 goes first, so that the platform works on it while JavaScript runs ML-DSA.
    const [ed25519Key, mlDsaKey] = await Promise.all([
      importEd25519Seed(ed25519, ed25519Seed),
      mlDsa.signingKey(mlDsaSeed).finally(() => mlDsaSeed.fill(0)),
    ])

    const header = concat([Uint8Array.of(KIND_BYTE.persistent), ed25519Key.publicKey])
    const publicKey = concat([header, mlDsaKey.publicKey])
    const preimage = await toIdPreimage(hash, publicKey)

    return {
      publicKey,
      preimage,
      sign: (context, message) => mlDsaKey.sign(context, concat([header, message])),
      signCompact: (context, message) =>
        ed25519Key.sign(compactSignedBytes(preimage, context, message)),
    }
  }

  return {
    async signingKey(seed, kind) {
      checkSize(seed, SIZES.signatureSeed)
      return kind === 'ephemeral' ? createEphemeralKey(seed) : createPersistentKey(seed)
    },

    async verify(publicKey, context, message, signature) {
      const header = publicKey.subarray(0, KEY_HEADER_BYTES)
      const mlDsaKey = publicKey.subarray(KEY_HEADER_BYTES)
      if (!isEphemeral(publicKey)) {
        return mlDsa.verify(mlDsaKey, context, concat([header, message]), signature)
      }

      const isWellFormed =
        publicKey.length === sizes.signaturePublicKey &&
        signature.length === sizes.signature &&
        isZeros(mlDsaKey) &&
        isZeros(signature.subarray(SIZES.compactSignature))
      if (!isWellFormed) {
        return false
      }

      const signed = paddedSignedBytes(header, context, message)
      return ed25519
        .verify(header.subarray(1), signature.subarray(0, SIZES.compactSignature), signed)
        .catch(() => false) // The key or the signature is malformed.
    },
  }
}

/** Erases the seed. */
function importEd25519Seed(ed25519: Ed25519, seed: Uint8Array): Promise<Ed25519Key> {
  // WebKitGTK refuses a seed that begins with a zero byte (2026-12, https://webkit.org/b/307095).
  seed[0] ||= 1
  return ed25519.signingKey(seed).finally(() => seed.fill(0))
}

export async function toIdPreimage(hash: Hash, publicKey: Uint8Array): Promise<Uint8Array> {
  const header = publicKey.subarray(0, KEY_HEADER_BYTES)
  const mlDsaKey = publicKey.subarray(KEY_HEADER_BYTES)

  // Any other padding is hashed, so that an id never has a second public key.
  return isEphemeral(publicKey) && isZeros(mlDsaKey)
    ? padWithZeros(header, SIZES.idPreimage)
    : concat([header, await hash.sha256(mlDsaKey)])
}

/** What an ephemeral identity's `sign` covers. It never equals what its `signCompact` covers. */
function paddedSignedBytes(header: Uint8Array, context: Uint8Array, message: Uint8Array) {
  return compactSignedBytes(concat([PADDED_SIGNATURE_MARK, header]), context, message)
}

function padWithZeros(bytes: Uint8Array, length: number): Uint8Array {
  return concat([bytes, new Uint8Array(length - bytes.length)])
}

function isZeros(bytes: Uint8Array): boolean {
  return bytes.every((byte) => byte === 0)
}

/** Ed25519 has no contexts of its own, so the context is part of what it signs. */
export function compactSignedBytes(
  preimage: Uint8Array,
  context: Uint8Array,
  message: Uint8Array,
): Uint8Array {
  if (context.length > 255) {
    throw new RangeError('a signature context has at most 255 bytes')
  }

  return concat([Uint8Array.of(context.length), context, preimage, message])
}
