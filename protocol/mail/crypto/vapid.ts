// The key with which an edge signs its pushes (VAPID, RFC 8292). It is derived from PUSH_SECRET, so
// operators do not have to generate a key pair.

import { utf8 } from '../../core/base/bytes.ts'
import { fromBase64url, toBase64url } from '../../core/base/encoding.ts'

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

const bytesOf = (text: string) => fromBase64url(text) ?? []
const partOf = (json: object) => toBase64url(utf8(JSON.stringify(json)))

export async function vapidKey(subtle: VapidSubtle, secret: Uint8Array) {
  const number = new Uint8Array(
    await subtle.digest('SHA-256', Uint8Array.of(...utf8('waypost/1 push'), ...secret)),
  )
  const pkcs8 = Uint8Array.of(...bytesOf(PKCS8_START), ...number)
  const key = await subtle.importKey('pkcs8', pkcs8, { name: 'ECDSA', namedCurve: 'P-256' }, true, [
    'sign',
  ])
  const { x, y } = await subtle.exportKey('jwk', key)
  const publicKey = toBase64url(Uint8Array.of(UNCOMPRESSED_POINT, ...bytesOf(x), ...bytesOf(y)))

  return {
    publicKey,
    /**
     * Returns the `Authorization` header for a push service's origin. `contact` is the edge's
     * origin.
     */
    async authorization(service: string, contact: string, nowMs: number): Promise<string> {
      const claims = {
        aud: service,
        sub: contact,
        exp: Math.floor(nowMs / 1_000) + VAPID_LIFETIME_S,
      }

      const signed = `${partOf({ typ: 'JWT', alg: 'ES256' })}.${partOf(claims)}`
      const signature = await subtle.sign({ name: 'ECDSA', hash: 'SHA-256' }, key, utf8(signed))
      return `vapid t=${signed}.${toBase64url(new Uint8Array(signature))}, k=${publicKey}`
    },
  }
}
