// Hashes, signs and verifies the entries of one document: both its ACL entries, and the edits
// and checkpoints in its log. The client and the edge use the same checks. ../acl.ts decides what a
// signer is allowed to do, and this file checks that the signer really signed it.
//
// An entry is covered by a later entry of the same signer that contains its hash, so that one
// signature proves both.

import { concat, equalBytes, utf8, Writer } from '../../../core/base/formats/bytes.ts'
import { toBase64url } from '../../../core/base/formats/encoding.ts'
import { NO_BYTES } from '../../../core/base/units.ts'
import type { PlatformSuite } from '../../../core/crypto/platform-suite.ts'
import type { SigningKey } from '../../../core/crypto/suite.ts'
import { isKeyOf } from '../../../core/identity/keys.ts'
import { SEALING_KEY_CONTEXT } from '../../users/published-keys.ts'
import type { DocumentAcl } from '../acl.ts'
import type { AclChange, EnvelopeLocation } from '../acl-slot.ts'
import {
  type EntryFields,
  encodeEntryFields,
  encodeMemberRecord,
  isCoveredBy,
  type LogEntry,
  type LogPosition,
  type MemberRecord,
  parseLogEntry,
} from '../entry.ts'
import { documentId } from './document-id.ts'

const ENTRY_CONTEXT = utf8('waypost/1 document entry')

/** With `join`, a member takes over an invitation. With `replace`, it takes over its old slot. */
type TakeOverKind = 'join' | 'replace'

const takeOverContext = (kind: TakeOverKind) => utf8(`waypost/1 document ${kind}`)

/**
 * Returns what the new member signs. `claim` is its member record and the hash of its envelope. The
 * other fields bind that to one position in the ACL, and to the slot that it takes over.
 */
function takeOverMessage(previousEntryHash: Uint8Array, oldSlot: number, claim: Uint8Array) {
  return new Writer().bytes(previousEntryHash).u16(oldSlot).bytes(claim).done()
}

export class EntrySignatures {
  readonly #suite: PlatformSuite
  readonly #id: Uint8Array
  readonly #acl: DocumentAcl
  /** The entries of the runs whose signature we have verified. */
  readonly #entriesOfVerifiedRuns = new WeakSet<LogEntry>()

  constructor(suite: PlatformSuite, id: Uint8Array, acl: DocumentAcl) {
    this.#suite = suite
    this.#id = id
    this.#acl = acl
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
    const content = encodeEntryFields(fields)
    const hash = await this.#suite.hash.sha256(this.#id, content)
    const signature = await key.sign(ENTRY_CONTEXT, hash)

    return { ...fields, content, envelopes, hash, signature }
  }

  // ---- edits and checkpoints --------------------------------------------------------------------

  /** Returns the position in the log that follows from appending the entry. */
  async positionAfter({ seq, digest }: LogPosition, { hash }: LogEntry): Promise<LogPosition> {
    return { seq: seq + 1, digest: await this.#suite.hash.sha256(digest, hash) }
  }

  /**
   * Checks the roles and signatures of edits or checkpoints. An entry needs no signature if its
   * hash is the `previous` field of a later entry by the same signer.
   */
  async verifyLogEntries(entries: readonly LogEntry[]): Promise<boolean> {
    // Only ACL entries carry envelopes.
    const isAllowed = (entry: LogEntry) =>
      this.#acl.isContentByWriter(entry) && entry.envelopes.length === 0
    if (!entries.every(isAllowed)) {
      return false
    }

    const checks = findUncovered(entries).map((entry) => {
      const slot = this.#acl.signerOf(entry)
      return slot !== undefined && this.#isSignedBy(slot, entry)
    })

    const results = await Promise.all(checks)
    return results.every(Boolean)
  }

  // ---- ACL entries ------------------------------------------------------------------------------

  /**
   * Returns the body of an entry that takes over `oldSlot`, whose key will sign the entry. The body
   * has the new member's own signature, made with `key`. That also covers its `envelope`, so that
   * nobody can exchange the document's keys for false ones.
   */
  async joinBody(
    key: SigningKey,
    kind: TakeOverKind,
    oldSlot: number,
    record: MemberRecord,
    envelope: Uint8Array,
  ): Promise<Uint8Array> {
    const claim = concat([encodeMemberRecord(record), await this.#suite.hash.sha256(envelope)])
    const message = takeOverMessage(this.#acl.hashAt(this.#acl.version), oldSlot, claim)

    return concat([claim, await key.sign(takeOverContext(kind), message)])
  }

  /**
   * Resolves to the change that the entry makes, or to undefined if it is forged or not allowed.
   * For a run, call this with each entry in order, and apply each change before the next call.
   */
  async verifyChange(
    entry: LogEntry,
    run: readonly LogEntry[] = [entry],
  ): Promise<AclChange | undefined> {
    const change = this.#acl.planChange(entry)
    if (change === undefined) {
      return undefined
    }

    // The call for a run's first entry verifies the whole run. Later calls look up the result.
    const startsRun = entry === run[0]
    const isSigned = startsRun ? await this.#verifyRun(run) : this.#entriesOfVerifiedRuns.has(entry)
    if (!isSigned) {
      return undefined
    }

    // An entry's signature includes only the hash of its envelopes, so they may be left out. If
    // they are present, they must match that hash.
    const hasEnvelopes = entry.envelopes.length > 0
    if (hasEnvelopes && !(await this.#matchesEnvelopes(entry, expectedEnvelopes(change)))) {
      return undefined
    }

    const isGenuine = await this.#isNewSlotGenuine(entry, change)
    return isGenuine ? change : undefined
  }

  /** Resolves to true if the signature of the run's last entry proves all of its entries. */
  async #verifyRun(run: readonly LogEntry[]): Promise<boolean> {
    const first = run[0]
    const last = run.at(-1)
    if (first === undefined || last === undefined) {
      return false
    }

    const isEachCovered = run.slice(1).every((next, index) => {
      const entry = run[index] as LogEntry
      return entry.signature.length === 0 && isCoveredBy(entry, next)
    })

    // The signer of a `create` entry is not in the ACL yet, so we take its key from the entry.
    const signer =
      first.kind === 'create' ? this.#acl.planChange(first)?.added : this.#acl.signerOf(first)

    if (!isEachCovered || signer === undefined || !(await this.#isSignedBy(signer, last))) {
      return false
    }

    for (const entry of run) {
      this.#entriesOfVerifiedRuns.add(entry)
    }

    return true
  }

  /**
   * An entry can arrive without its envelopes. Resolves to true if ours did, and this second copy
   * of the entry supplies the right ones.
   */
  suppliesMissingEnvelopes(entry: LogEntry): Promise<boolean> {
    // An ACL entry's `version` counts the entries before it, so it is also the entry's index.
    const missing = this.#acl.missingEnvelopes.filter(
      ({ entryIndex }) => entryIndex === entry.version,
    )
    return this.#matchesEnvelopes(entry, missing)
  }

  /**
   * Resolves to true if the entry carries exactly the expected envelopes. The ACL knows each one
   * by its location, which has the signed hash of all of that entry's envelopes together.
   */
  async #matchesEnvelopes(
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
   * Resolves to true if the keys of the slot that the entry adds, if any, belong to the peer id
   * that is listed with them. Otherwise its signer could list its own keys under someone else's id.
   */
  async #isNewSlotGenuine(
    entry: EntryFields,
    { added, salt = NO_BYTES, proof: memberSignature = NO_BYTES }: AclChange,
  ): Promise<boolean> {
    if (added === undefined) {
      return true
    }

    const { hash, signatures } = this.#suite
    if (!(await isKeyOf(hash, added.id, added.signingKey))) {
      return false
    }

    switch (entry.kind) {
      // The document's id is derived from its creator's id, so nobody else can pose as the creator.
      case 'create':
        return equalBytes(await documentId(hash, added.id, salt), this.#id)

      // An admin has made up the keys of an invitation or a shared slot, so nobody else could sign.
      case 'invite':
      case 'group':
        return true

      // The member is absent, so the admin copies the signature published with its sealing key.
      case 'add':
        return this.#ownsSealingKey(added, memberSignature)

      case 'join':
      case 'replace': {
        // The body is the claim followed by the signature (see `joinBody`).
        const claim = entry.body.subarray(0, entry.body.length - memberSignature.length)
        const oldSlot = entry.signer
        const message = takeOverMessage(entry.previous, oldSlot, claim)
        const context = takeOverContext(entry.kind)
        return signatures.verify(added.signingKey, context, message, memberSignature)
      }

      default:
        return false
    }
  }

  /**
   * Resolves to true if the member has signed its sealing key, now or for an earlier slot.
   * Otherwise an admin could list a key of its own, and would still get every new key after its
   * removal. An invitation does not count as an earlier slot, because nobody but the admin vouches
   * for its keys.
   */
  async #ownsSealingKey(
    { id, signingKey, sealingKey }: MemberRecord,
    signature: Uint8Array,
  ): Promise<boolean> {
    const isKnown = this.#acl.slots.some(
      (slot) =>
        !slot.invitation && equalBytes(slot.id, id) && equalBytes(slot.sealingKey, sealingKey),
    )

    const { signatures } = this.#suite
    return isKnown || signatures.verify(signingKey, SEALING_KEY_CONTEXT, sealingKey, signature)
  }

  #isSignedBy({ signingKey }: MemberRecord, { hash, signature }: LogEntry): Promise<boolean> {
    return this.#suite.signatures.verify(signingKey, ENTRY_CONTEXT, hash, signature)
  }
}

/** Returns the entries that no later entry covers, which need a signature of their own. */
function findUncovered(entries: readonly LogEntry[]): LogEntry[] {
  const covered = new Set<string>()
  const uncovered: LogEntry[] = []

  for (const entry of entries.toReversed()) {
    if (!covered.has(`${entry.signer} ${toBase64url(entry.hash)}`)) {
      uncovered.push(entry)
    }

    covered.add(`${entry.signer} ${toBase64url(entry.previous)}`)
  }

  return uncovered
}

/** An entry has an envelope for the slot that it adds, or for each slot if it changes the keys. */
function expectedEnvelopes({ added, rotation }: AclChange): EnvelopeLocation[] {
  return added?.envelope ? [added.envelope] : [...(rotation?.envelopes.values() ?? [])]
}
