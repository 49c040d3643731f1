// Hashes, signs and verifies the entries of one document: both its roster entries, and the edits
// and checkpoints in its log. The client and the edge use the same checks. roster.ts decides what a
// signer is allowed to do, and this file checks that the signer really signed it.
//
// The *roster* is the document's signed list of members, and has a *slot* for each. An *envelope*
// holds the document's keys, encrypted for one slot. A *run* is a series of roster entries by one
// admin, of which only the last is signed.

import { concat, equalBytes, utf8, Writer } from '../../core/base/bytes.ts'
import { toBase64url } from '../../core/base/encoding.ts'
import { NO_BYTES } from '../../core/base/units.ts'
import type { PlatformSuite } from '../../core/crypto/platform-suite.ts'
import type { Hash, SigningKey } from '../../core/crypto/suite.ts'
import { isKeyOf } from '../../core/identity/keys.ts'
import { SEALING_KEY_CONTEXT } from '../../users/published-keys.ts'
import {
  type EntryFields,
  type EntryKind,
  encodeMemberRecord,
  entryContent,
  isCoveredBy,
  type LogEntry,
  type LogPosition,
  type MemberRecord,
  parseLogEntry,
} from '../entry.ts'
import type { DocumentRoster } from '../roster.ts'
import type { EnvelopeLocation, RosterChange } from '../roster-slot.ts'

const ENTRY_CONTEXT = utf8('waypost/1 document entry')
const proofContext = (kind: EntryKind) => utf8(`waypost/1 document ${kind}`)

/** What a new member signs. It names the roster's position and the slot that the member takes. */
function proofMessage(
  { previous, signer }: Pick<EntryFields, 'previous' | 'signer'>,
  claim: Uint8Array,
): Uint8Array {
  return new Writer().bytes(previous).u16(signer).bytes(claim).done()
}

export function documentId(hash: Hash, creator: Uint8Array, salt: Uint8Array): Promise<Uint8Array> {
  return hash.sha256(utf8('waypost/1 document id'), creator, salt)
}

/**
 * An identity's catalogue, which lists its documents, is the one document with a fixed salt. The
 * edge can therefore recognise it, and admit its owner even if the owner's token restricts
 * documents.
 */
export const CATALOGUE_SALT = new Uint8Array(32)

export class EntrySignatures {
  readonly #suite: PlatformSuite
  readonly #id: Uint8Array
  readonly #roster: DocumentRoster

  constructor(suite: PlatformSuite, id: Uint8Array, roster: DocumentRoster) {
    this.#suite = suite
    this.#id = id
    this.#roster = roster
  }

  /**
   * Parses an entry without verifying it. The hash includes the document's id, so the entry cannot
   * be replayed in another document.
   */
  async parse(bytes: Uint8Array): Promise<LogEntry> {
    const entry = parseLogEntry(bytes)
    return { ...entry, hash: await this.#suite.hash.sha256(this.#id, entry.content) }
  }

  async sign(
    key: SigningKey,
    fields: EntryFields,
    envelopes: readonly Uint8Array[] = [],
  ): Promise<LogEntry> {
    const content = entryContent(fields)
    const hash = await this.#suite.hash.sha256(this.#id, content)
    const signature = await key.sign(ENTRY_CONTEXT, hash)

    return { ...fields, content, envelopes, hash, signature }
  }

  /**
   * Returns the body of a `join` or `replace` entry, which the slot `signer` will sign. The new
   * member signs its own record, so that nobody can join under another peer's id. It also signs its
   * envelope, so that nobody can exchange that for one with false keys.
   */
  async joinBody(
    key: SigningKey,
    kind: 'join' | 'replace',
    signer: number,
    record: MemberRecord,
    envelope: Uint8Array,
  ): Promise<Uint8Array> {
    const envelopeHash = await this.#suite.hash.sha256(envelope)
    const claim = concat([encodeMemberRecord(record), envelopeHash])

    const previous = this.#roster.hashAt(this.#roster.version)
    const proof = await key.sign(proofContext(kind), proofMessage({ previous, signer }, claim))

    return concat([claim, proof])
  }

  /** Returns the position in the log that follows from appending the entry. */
  async advance({ seq, digest }: LogPosition, { hash }: LogEntry): Promise<LogPosition> {
    return { seq: seq + 1, digest: await this.#suite.hash.sha256(digest, hash) }
  }

  /**
   * Checks the roles and signatures of edits or checkpoints. An entry needs no signature if its
   * hash is the `previous` field of a later entry by the same signer.
   */
  async verify(entries: readonly LogEntry[]): Promise<boolean> {
    // We go backwards, so that each entry is seen after the one that may prove it.
    const provenEntries = new Set<string>()
    const checks = entries.toReversed().map((entry) => {
      const isProven = provenEntries.has(`${entry.signer} ${toBase64url(entry.hash)}`)
      provenEntries.add(`${entry.signer} ${toBase64url(entry.previous)}`)

      const slot = this.#roster.signerOf(entry)
      const isAllowed = this.#roster.allows(entry) && entry.envelopes.length === 0
      if (slot === undefined || !isAllowed) {
        return false
      }

      return isProven || this.#isSignedBy(slot, entry)
    })

    const results = await Promise.all(checks)
    return results.every(Boolean)
  }

  /** Resolves to true if the signature of the run's last entry proves all of its entries. */
  async #isSignedRun(run: readonly LogEntry[]): Promise<boolean> {
    const first = run[0]
    const last = run.at(-1)
    if (first === undefined || last === undefined) {
      return false
    }

    const isChain = run.slice(1).every((next, index) => {
      const entry = run[index] as LogEntry
      return entry.signature.length === 0 && isCoveredBy(entry, next)
    })

    // The signer of a `create` entry is not in the roster yet, so we take its key from the entry.
    const signer =
      first.kind === 'create' ? this.#roster.check(first)?.added : this.#roster.signerOf(first)

    return isChain && signer !== undefined && this.#isSignedBy(signer, last)
  }

  /**
   * An entry can arrive without its envelopes. Resolves to true if ours did, and this second copy
   * of the entry supplies the right ones.
   */
  bringsEnvelopes(entry: LogEntry): Promise<boolean> {
    const missing = this.#roster.missingEnvelopes.filter(({ version }) => version === entry.version)
    return this.#hasEnvelopes(entry, missing)
  }

  /**
   * Resolves to true if the entry carries exactly the envelopes that the roster expects. One signed
   * hash covers all envelopes of an entry, so every location has the same hash.
   */
  async #hasEnvelopes(
    { envelopes }: LogEntry,
    locations: readonly EnvelopeLocation[],
  ): Promise<boolean> {
    const [first] = locations
    if (first === undefined || envelopes.length !== locations.length) {
      return false
    }

    return equalBytes(await this.#suite.hash.sha256(concat(envelopes)), first.hash)
  }

  /**
   * Resolves to undefined if the entry is forged, or if the roster does not allow it. `run` is the
   * run that the entry belongs to. Its signature is checked with its first entry, so the caller
   * must go through it in order, and stop at the first failure.
   */
  async verifyChange(
    entry: LogEntry,
    run: readonly LogEntry[] = [entry],
  ): Promise<RosterChange | undefined> {
    const change = this.#roster.check(entry)
    if (change === undefined) {
      return undefined
    }

    if (entry === run[0] && !(await this.#isSignedRun(run))) {
      return undefined
    }

    // An entry's signature covers only the hash of its envelopes, so they may be left out. If they
    // are present, they must match that hash.
    const { added, rotation } = change
    const locations = added?.envelope ? [added.envelope] : [...(rotation?.envelopes.values() ?? [])]
    if (entry.envelopes.length > 0 && !(await this.#hasEnvelopes(entry, locations))) {
      return undefined
    }

    if (added !== undefined && !(await this.#isGenuineMember(entry, added, change))) {
      return undefined
    }

    return change
  }

  /** Checks that the keys in a new slot belong to the id that it names. */
  async #isGenuineMember(
    entry: LogEntry,
    added: MemberRecord,
    { salt = NO_BYTES, proof = NO_BYTES }: RosterChange,
  ): Promise<boolean> {
    const { hash, signatures } = this.#suite
    if (!(await isKeyOf(hash, added.id, added.signingKey))) {
      return false
    }

    switch (entry.kind) {
      case 'create':
        return equalBytes(await documentId(hash, added.id, salt), this.#id)

      // The admin has made these keys itself, so there is nobody else who could sign them.
      case 'invite':
      case 'group':
        return true

      case 'add':
        return this.#ownsSealingKey(added, proof)

      default: {
        // In `join` and `replace`, the new member has signed the rest of the body (see `joinBody`).
        const claim = entry.body.subarray(0, -proof.length)
        const context = proofContext(entry.kind)
        return signatures.verify(added.signingKey, context, proofMessage(entry, claim), proof)
      }
    }
  }

  /**
   * A member's *sealing key* is the public key to which its envelopes are encrypted. Resolves to
   * true if the member has signed it, now or for an earlier slot. Otherwise an admin could list a
   * key of its own under another member's id, and would still get every new key after its removal.
   * An invitation does not count as an earlier slot, because nobody but the admin vouches for its
   * keys.
   */
  async #ownsSealingKey(
    { id, signingKey, sealingKey }: MemberRecord,
    proof: Uint8Array,
  ): Promise<boolean> {
    const isKnown = this.#roster.slots.some(
      (slot) =>
        !slot.invitation && equalBytes(slot.id, id) && equalBytes(slot.sealingKey, sealingKey),
    )

    if (isKnown) {
      return true
    }

    return this.#suite.signatures.verify(signingKey, SEALING_KEY_CONTEXT, sealingKey, proof)
  }

  #isSignedBy({ signingKey }: MemberRecord, { hash, signature }: LogEntry): Promise<boolean> {
    return this.#suite.signatures.verify(signingKey, ENTRY_CONTEXT, hash, signature)
  }
}
