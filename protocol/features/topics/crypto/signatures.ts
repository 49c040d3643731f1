// Signs and verifies the certificates, messages and permits of one topic. Decision record 17
// (docs/decisions) explains why messages use Ed25519.
//
// A publisher makes its own certificate, whose layout is:
//
//   id | peer id, expiry, nonce, preimage | the edge's signature, user (both optional)
//
// The id is a hash of the middle part. The *preimage* is what hashes to the peer id, and so
// shows which Ed25519 key belongs to the peer. The core calls that key's signatures "compact",
// because they are much shorter than its post-quantum ones.

import { concat, equalBytes, utf8, Writer } from '../../../core/base/formats/bytes.ts'
import * as t from '../../../core/base/formats/codec.ts'
import type { Ed25519Key } from '../../../core/crypto/ed25519.ts'
import { checkSize, type IdentityKey, SIZES, type Suite } from '../../../core/crypto/suite.ts'
import { type CompactVerifier, compactVerifier } from '../../../core/identity/compact-signatures.ts'
import { parsePeerId } from '../../../core/identity/peer-id-codec.ts'
import type { TopicAddress } from '../address.ts'
import {
  CERTIFICATE_ID_BYTES,
  type Certificate,
  getPreimage,
  NONCE_BYTES,
  type Permit,
  type PermitHolder,
  type PermitPeriod,
  parseCertificate,
  parseMessage,
  splitCertificate,
  type TopicMessage,
} from '../message.ts'

const MESSAGE_CONTEXT = /* @__PURE__ */ utf8('waypost/1 topic message')
const PERMIT_CONTEXT = /* @__PURE__ */ utf8('waypost/1 topic permit')

export interface MessageSigner {
  readonly certificate: Certificate
  sign(header: Uint8Array, body: Uint8Array): Promise<TopicMessage>
}

/**
 * Returns the user JSON that the edge attached to a certificate. Do not trust it until `isEndorsed`
 * has resolved to true.
 */
export function readUserJson(certificate: Certificate): string {
  return t.decode(t.text, splitCertificate(certificate).user)
}

type TopicSuite = Pick<Suite, 'hash' | 'ed25519'>

export class TopicSignatures {
  readonly #suite: TopicSuite
  /** Identifies the topic. Each signature covers this value, so it is valid for this topic only. */
  readonly #scope: Uint8Array
  readonly #verifiers = new WeakMap<Certificate, CompactVerifier>()

  constructor(suite: TopicSuite, topic: TopicAddress) {
    this.#suite = suite
    this.#scope = utf8(JSON.stringify([topic.network, topic.name, topic.tag]))
  }

  /** Creates a new certificate, under which messages are signed with the identity's Ed25519 key. */
  async createSigner(
    identity: { readonly bytes: Uint8Array; readonly key: IdentityKey },
    nonce: Uint8Array,
    expiresAtMs: number,
  ): Promise<MessageSigner> {
    checkSize(nonce, NONCE_BYTES)

    const { bytes: peer, key } = identity
    const fields = new Writer().bytes(peer).u64(expiresAtMs).bytes(nonce).bytes(key.preimage).done()
    const id = await this.#deriveCertificateId(fields)
    const certificate = parseCertificate(concat([id, fields]))

    return {
      certificate,
      sign: async (header, body) => {
        const content = concat([header, body])
        const signedBytes = this.#signedBytes(certificate, content)
        const signature = await key.signCompact(MESSAGE_CONTEXT, signedBytes)

        return parseMessage(concat([content, signature]))
      },
    }
  }

  /**
   * Resolves to true if the id and the preimage match the rest of the certificate. Anyone
   * can make such a certificate for any peer, but only that peer can sign messages with it.
   */
  async isSelfConsistent(certificate: Certificate): Promise<boolean> {
    const { id, hashedFields } = splitCertificate(certificate)
    const expectedId = await this.#deriveCertificateId(hashedFields)
    if (!equalBytes(id, expectedId)) {
      return false
    }

    const verifier = await this.#getVerifier(certificate)
    return verifier !== undefined
  }

  /** Resolves to true if the message was signed under this certificate, by its peer. */
  async verifyMessage(certificate: Certificate, { bytes }: TopicMessage): Promise<boolean> {
    const verifier = await this.#getVerifier(certificate)
    const signedBytes = this.#signedBytes(certificate, bytes.subarray(0, -SIZES.compactSignature))
    const signature = bytes.subarray(-SIZES.compactSignature)

    return verifier?.verify(MESSAGE_CONTEXT, signedBytes, signature) ?? false
  }

  /**
   * Adds the signature of a closed edge (one that requires tokens). It certifies that the
   * certificate belongs to this user, who may publish.
   */
  async endorse(
    certificate: Certificate,
    edgeSigningKey: Ed25519Key,
    userJson: string,
  ): Promise<Certificate> {
    const user = utf8(userJson)
    const signature = await edgeSigningKey.sign(this.#signedBytes(certificate, user))
    const { unendorsed } = splitCertificate(certificate)

    return parseCertificate(concat([unendorsed, signature, user]))
  }

  /** Resolves to true if the edge with this public key has endorsed the certificate. */
  isEndorsed(certificate: Certificate, edgePublicKey: Uint8Array): Promise<boolean> {
    const { signature, user } = splitCertificate(certificate)
    const signedBytes = this.#signedBytes(certificate, user)

    return this.#suite.ed25519.verify(edgePublicKey, signature, signedBytes).catch(() => false)
  }

  /** Signs the edge's statement that this client may read the topic during this period. */
  async issuePermit(
    holder: PermitHolder,
    period: PermitPeriod,
    edgeSigningKey: Ed25519Key,
  ): Promise<Permit> {
    const signature = await edgeSigningKey.sign(this.#permitBytes(holder, period))
    return { ...period, signature }
  }

  /** Resolves to true if this edge has issued the permit to this client. It may have expired. */
  verifyPermit(holder: PermitHolder, permit: Permit, edgePublicKey: Uint8Array): Promise<boolean> {
    const permitBytes = this.#permitBytes(holder, permit)
    return this.#suite.ed25519
      .verify(edgePublicKey, permit.signature, permitBytes)
      .catch(() => false)
  }

  /** The context distinguishes a permit from an endorsement, which is signed with the same key. */
  #permitBytes(holder: PermitHolder, { issuedAtMs, expiresAtMs }: PermitPeriod): Uint8Array {
    const statement = utf8(
      JSON.stringify([holder.peer, holder.connectionId, issuedAtMs, expiresAtMs]),
    )
    return concat([PERMIT_CONTEXT, this.#scope, statement])
  }

  /**
   * Returns what a signature covers: the topic, the certificate, and the content, which is a
   * message or the user that the edge endorses.
   *
   * A message's timestamp wraps around every 50 days, because it has only 32 bits. Covering the
   * certificate, which has long expired by then, prevents a replay.
   */
  #signedBytes(certificate: Certificate, content: Uint8Array): Uint8Array {
    return concat([this.#scope, splitCertificate(certificate).unendorsed, content])
  }

  async #deriveCertificateId(fields: Uint8Array): Promise<Uint8Array> {
    const digest = await this.#suite.hash.sha256(fields)
    return digest.subarray(0, CERTIFICATE_ID_BYTES)
  }

  /** Resolves to undefined if the preimage does not belong to the certificate's peer. */
  async #getVerifier(certificate: Certificate): Promise<CompactVerifier | undefined> {
    const known = this.#verifiers.get(certificate)
    if (known !== undefined) {
      return known
    }

    const preimage = getPreimage(certificate)
    const verifier = await compactVerifier(this.#suite, parsePeerId(certificate.peer), preimage)
    if (verifier !== undefined) {
      this.#verifiers.set(certificate, verifier)
    }

    return verifier
  }
}
