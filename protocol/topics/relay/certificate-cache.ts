// The certificates that a relay object has verified. A *certificate* is the short-lived record with
// which a peer's messages are verified, and its *session* is that certificate's id.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import { equalBytes } from '../../core/base/bytes.ts'
import { CERTIFICATES_MAX } from '../limits.ts'
import type { Certificate } from '../message.ts'
import type { CachedCertificate } from './types.ts'

export class CertificateCache {
  readonly #bySession = new BoundedMap<string, CachedCertificate>(CERTIFICATES_MAX)

  get(session: string): CachedCertificate | undefined {
    return this.#bySession.get(session)
  }

  /** Returns true if exactly these bytes have been verified, including any endorsement. */
  isVerified({ session, bytes }: Certificate): boolean {
    const cached = this.#bySession.get(session)
    return cached !== undefined && equalBytes(cached.certificate.bytes, bytes)
  }

  /** Returns the session's entry, after adding this certificate if there was none. */
  getOrAdd(certificate: Certificate): CachedCertificate {
    const { session } = certificate
    const cached = this.#bySession.get(session) ?? { certificate, isAnnounced: false }
    this.#bySession.set(session, cached)

    return cached
  }

  /**
   * Adds a certificate that was saved before hibernation, and that our subscribers therefore have.
   */
  restore(certificate: Certificate): void {
    this.getOrAdd(certificate).isAnnounced = true
  }

  /** Stores the certificate in place of any other version of it. */
  replace(certificate: Certificate): void {
    const isAnnounced = this.#bySession.get(certificate.session)?.isAnnounced ?? false
    this.#bySession.set(certificate.session, { certificate, isAnnounced })
  }
}
