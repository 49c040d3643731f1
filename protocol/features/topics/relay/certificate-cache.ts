// The certificates that a relay object has verified.

import { BoundedMap } from '../../../core/base/containers/bounded-map.ts'
import { equalBytes } from '../../../core/base/formats/bytes.ts'
import { CERTIFICATES_MAX } from '../limits.ts'
import type { Certificate } from '../message.ts'
import type { CachedCertificate } from './types.ts'

export class CertificateCache {
  readonly #byId = new BoundedMap<string, CachedCertificate>(CERTIFICATES_MAX)

  get(id: string): CachedCertificate | undefined {
    return this.#byId.get(id)
  }

  /** Returns true if exactly these bytes have been verified, including any endorsement. */
  isVerified({ id, bytes }: Certificate): boolean {
    const cached = this.#byId.get(id)
    return cached !== undefined && equalBytes(cached.certificate.bytes, bytes)
  }

  /** Returns the entry with this certificate's id, after adding one if there was none. */
  getOrAdd(certificate: Certificate): CachedCertificate {
    const { id } = certificate
    const cached = this.#byId.get(id) ?? { certificate, isAnnounced: false }
    this.#byId.set(id, cached)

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
    const isAnnounced = this.#byId.get(certificate.id)?.isAnnounced ?? false
    this.#byId.set(certificate.id, { certificate, isAnnounced })
  }
}
