// Checks the test vectors for admission against an independent implementation, which uses Node’s
// crypto module and follows the byte layouts in README.md.

import { createHash, createHmac, createPublicKey, verify } from 'node:crypto'
import { expect, it } from 'vitest'
import { makeChallenge, readChallenge } from '../../../protocol/core/admission/challenge.ts'
import { edgeKeys } from '../../../protocol/core/admission/keys.ts'
import { SCOPE } from '../../../protocol/core/admission/limits.ts'
import { mintPass } from '../../../protocol/core/admission/pass.ts'
import { encodePassRequest, hashAudience } from '../../../protocol/core/admission/pass-request.ts'
import { CONTEXTS } from '../../../protocol/core/crypto/contexts.ts'
import { derivePeerId } from '../../../protocol/core/identity/keys.ts'
import { identityFromRoot } from '../../../protocol/core/identity/root-key.ts'
import { bidForPass } from '../../support/clients/passes.ts'
import {
  counting,
  hash,
  hex,
  NETWORK,
  NOW_MS,
  ORIGIN,
  signatures,
  solveProofOfWork,
} from './edge.ts'

const sha256 = (...parts: (string | Uint8Array)[]) => {
  const digest = createHash('sha256')
  for (const part of parts) {
    digest.update(part)
  }

  return digest.digest()
}
const hmac = (key: Uint8Array, ...parts: (string | Uint8Array)[]) => {
  const digest = createHmac('sha256', key)
  for (const part of parts) {
    digest.update(part)
  }

  return digest.digest()
}
const u16 = (value: number) => Buffer.from([value >> 8, value & 255])
const u32 = (value: number) => {
  const bytes = Buffer.alloc(4)
  bytes.writeUInt32BE(value)
  return bytes
}
/** Computes the first output block of HKDF-Expand. */
const expand = (key: Uint8Array, info: string | Uint8Array) => hmac(key, info, Uint8Array.of(1))

const SECRET = counting(32)
const root = hmac(Buffer.from('waypost/1 edge secret'), SECRET)
const key = await signatures.signingKey(counting(32, 100))
const keys = await edgeKeys(hash, SECRET)
const audience = sha256(
  'waypost/1 audience',
  u16(ORIGIN.length),
  ORIGIN,
  u16(NETWORK.length),
  NETWORK,
)
const id = sha256(
  'waypost/1 peer id',
  key.publicKey.subarray(0, 33),
  sha256(key.publicKey.subarray(33)),
)
const made = () =>
  makeChallenge(hash, keys, { scope: SCOPE.pass, resource: audience }, 6, NOW_MS + 999, (n) =>
    counting(n, 7),
  )

it('a peer id is the hash of the kind, the Ed25519 key and the hash of the ML-DSA key', async () => {
  expect(hex(await derivePeerId(hash, key.publicKey))).toBe(hex(id))
  expect(hex(id)).toBe(GOLDEN.id)
})

it('an identity is derived from the root seed with HKDF-Expand', async () => {
  const seed = new Uint8Array(expand(SECRET, 'waypost/1 identity'))
  expect(hex(seed)).toBe(GOLDEN.identity)
  const { id } = await identityFromRoot({ hash, signatures }, SECRET)
  expect(hex(id)).toBe(hex(await derivePeerId(hash, (await signatures.signingKey(seed)).publicKey)))
})

it('a challenge matches its documented layout', async () => {
  expect(hex(await hashAudience(hash, ORIGIN, NETWORK))).toBe(hex(audience))
  const timeS = NOW_MS / 1_000
  const prefix = Buffer.concat([
    u32(timeS),
    Uint8Array.of(SCOPE.pass, 6, 16, 0),
    counting(4, 7),
    audience.subarray(0, 4),
  ])

  const day = expand(
    root,
    Buffer.concat([Buffer.from('waypost/1 challenge key'), u32(Math.floor(timeS / 86_400))]),
  )
  const mac = hmac(day, prefix, audience).subarray(0, 16)
  expect(hex(await made())).toBe(hex(Buffer.concat([prefix, mac])))
  expect(hex(await made())).toBe(GOLDEN.challenge)
})

it('a proof of work consists of the first valid nonce of each puzzle', async () => {
  const bytes = await made()
  const challenge = readChallenge(bytes)!
  const { binding } = await bidForPass(hash, ORIGIN, NETWORK, key.publicKey)
  expect(hex(binding)).toBe(hex(sha256('waypost/1 proof of work', audience, id)))
  const nonces = Array.from({ length: 16 }, (_, i) => {
    for (let nonce = 0; ; nonce++) {
      if ((sha256(bytes, Uint8Array.of(i), binding, u32(nonce))[0] ?? 0) >> 2 === 0) {
        return u32(nonce)
      }
    }
  })

  expect(hex(solveProofOfWork(challenge, binding))).toBe(hex(Buffer.concat(nonces)))
  expect(hex(solveProofOfWork(challenge, binding))).toBe(GOLDEN.proofOfWork)
})

it('a pass request is signed over the challenge and the audience', async () => {
  const bytes = await made()
  const challenge = readChallenge(bytes)!
  const bid = await bidForPass(hash, ORIGIN, NETWORK, key.publicKey)
  const proofOfWork = solveProofOfWork(challenge, bid.binding)
  const request = await encodePassRequest(challenge, bid.audience, proofOfWork, key)
  expect(request.length).toBe(5_390)
  expect(hex(request.subarray(0, 32 + 64 + 1985))).toBe(
    hex(Buffer.concat([bytes, proofOfWork, key.publicKey])),
  )
  const signed = Buffer.concat([bytes, audience])
  expect(
    await signatures.verify(key.publicKey, CONTEXTS.pass, signed, request.subarray(-3309)),
  ).toBe(true)
})

it('the pass request of an ephemeral identity has its preimage and a compact signature', async () => {
  const ephemeral = await signatures.signingKey(counting(32, 100), 'ephemeral')
  const bytes = await made()
  const proofOfWork = counting(64)
  const request = await encodePassRequest(readChallenge(bytes)!, audience, proofOfWork, ephemeral)

  const ed25519Key = Buffer.from(ephemeral.publicKey.subarray(1, 33))
  const preimage = Buffer.concat([Uint8Array.of(0), ed25519Key, Buffer.alloc(32)])
  expect(request.length).toBe(225)
  expect(hex(request.subarray(0, -64))).toBe(hex(Buffer.concat([bytes, proofOfWork, preimage])))

  const jwk = { kty: 'OKP', crv: 'Ed25519', x: ed25519Key.toString('base64url') }
  const signed = Buffer.concat([Buffer.from('\x0ewaypost/1 pass'), preimage, bytes, audience])
  const publicKey = createPublicKey({ key: jwk, format: 'jwk' })
  expect(verify(null, signed, publicKey, request.subarray(-64))).toBe(true)
})

it('the key and the signature of an ephemeral identity match their documented layout', async () => {
  // The first test vector of RFC 8032.
  const seed = Buffer.from(
    '9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60',
    'hex',
  )
  const ed25519Key = Buffer.from(
    'd75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a',
    'hex',
  )

  const ephemeral = await signatures.signingKey(new Uint8Array(seed), 'ephemeral')
  const header = Buffer.concat([Uint8Array.of(0), ed25519Key])
  expect(hex(ephemeral.publicKey)).toBe(hex(Buffer.concat([header], 1_985)))

  const signature = await ephemeral.sign(CONTEXTS.pass, audience)
  const signed = Buffer.concat([Buffer.from('\x0ewaypost/1 pass\xff', 'latin1'), header, audience])
  const jwk = { kty: 'OKP', crv: 'Ed25519', x: ed25519Key.toString('base64url') }
  const publicKey = createPublicKey({ key: jwk, format: 'jwk' })
  expect(verify(null, signed, publicKey, signature.subarray(0, 64))).toBe(true)
  expect(hex(signature.subarray(64))).toBe('00'.repeat(3_245))
})

it('a pass matches its documented layout', async () => {
  const expiresAtMs = NOW_MS + 3_600_000
  const claims = Buffer.concat([
    Uint8Array.of(1),
    id,
    sha256('waypost/1 network', NETWORK).subarray(0, 10),
    u32(expiresAtMs / 1_000),
  ])

  const mac = hmac(expand(root, 'waypost/1 pass key'), claims).subarray(0, 16)
  const pass = await mintPass(hash, keys, NETWORK, {
    subject: id,
    expiresAtMs,
  })
  expect(pass).toBe(Buffer.concat([claims, mac]).toString('base64url'))
  expect(pass).toBe(GOLDEN.pass)
  expect(pass.length).toBe(84)
})

it('every use of a signature has its own context string', () => {
  const texts = Object.values(CONTEXTS).map((context) => Buffer.from(context).toString())
  expect(texts).toEqual([
    'waypost/1 pass',
    'waypost/1 connection key',
    'waypost/1 card',
    'waypost/1 pair key',
    'waypost/1 room frame',
  ])
})

const GOLDEN = {
  id: '879b9264086f37d49d76dcac2e2cdd19c28ff0c087f942d0877a36add53d1438',
  identity: '0784bbb6070f4a7b23e144e48d0531de2712e0564458cad4cc833d9cfb4eb2cd',
  challenge: '6b0187c0010610000708090a505bdfd0f17a38cbef06e4f05de95e65aca0e07a',
  proofOfWork:
    '000000a5000000090000000b000000180000000d00000070000001300000001c0000002a0000000c0000001b00000011000000ba000000b10000000000000056',
  pass: 'AYebkmQIbzfUnXbcrC4s3RnCj_DAh_lC0Id6Nq3VPRQ4AnCKYfgRRi1YQmsBldCBtOC4muuSXH9EHARujrmU',
}
