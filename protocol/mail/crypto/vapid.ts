// The key with which an edge signs its pushes (VAPID, RFC 8292). It is derived from PUSH_SECRET, so
// operators do not have to generate a key pair.

import { utf8 } from '../../core/base/formats/bytes.ts'
import { fromBase64url, toBase64url } from '../../core/base/formats/encoding.ts'

/** Lifetime of a VAPID token. RFC 8292 allows at most 24 hours. */
const VAPID_LIFETIME_S = 12 * 3_600

/** The parts of WebCrypto that are used here. */
export interface VapidSubtle {
  digest(algorithm: 'SHA-256', data: Uint8Array): Promise<ArrayBuffer>
  importKey(
    format: 'pkcs8',
    key: Uint8Array,
    algorithm: object,
    extractable: true,
    uses: ['sign'],
  ): Promise<object>
  exportKey(format: 'jwk', key: object): Promise<{ readonly x: string; readonly y: string }>
  sign(algorithm: object, key: object, data: Uint8Array): Promise<ArrayBuffer>
}

/**
 * The bytes that precede the private scalar in the PKCS #8 encoding of a P-256 key. The runtime
 * computes the public key on import.
 */
const PKCS8_START = 'MEECAQAwEwYHKoZIzj0CAQYIKoZIzj0DAQcEJzAlAgEBBCA'
const UNCOMPRESSED_POINT = 4

const KEY_LABEL = utf8('waypost/1 push')
const KEY_ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256' }

const decodeBase64url = (text: string) => fromBase64url(text) ?? []
const encodeJwtPart = (json: object) => toBase64url(utf8(JSON.stringify(json)))

export interface VapidKey {
  /** In base64url. Browsers need it to subscribe. */
  readonly publicKey: string
  /** Returns the `Authorization` header for a push service's origin. `contact` is our origin. */
  authorization(service: string, contact: string, nowMs: number): Promise<string>
}

export async function vapidKey(subtle: VapidSubtle, secret: Uint8Array): Promise<VapidKey> {
  const digest = await subtle.digest('SHA-256', Uint8Array.of(...KEY_LABEL, ...secret))
  const privateScalar = new Uint8Array(digest)
  const pkcs8 = Uint8Array.of(...decodeBase64url(PKCS8_START), ...privateScalar)
  const key = await subtle.importKey('pkcs8', pkcs8, KEY_ALGORITHM, true, ['sign'])

  const { x, y } = await subtle.exportKey('jwk', key)
  const point = Uint8Array.of(UNCOMPRESSED_POINT, ...decodeBase64url(x), ...decodeBase64url(y))
  const publicKey = toBase64url(point)

  return {
    publicKey,
    async authorization(service: string, contact: string, nowMs: number): Promise<string> {
      const claims = {
        aud: service,
        sub: contact,
        exp: Math.floor(nowMs / 1_000) + VAPID_LIFETIME_S,
      }

      const signed = `${encodeJwtPart({ typ: 'JWT', alg: 'ES256' })}.${encodeJwtPart(claims)}`
      const signature = await subtle.sign({ name: 'ECDSA', hash: 'SHA-256' }, key, utf8(signed))
      return `vapid t=${signed}.${toBase64url(new Uint8Array(signature))}, k=${publicKey}`
    },
  }
}
