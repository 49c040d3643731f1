// Signs the entries that one tab appends to a document's log. Each entry names the hash of an
// earlier one. For a change of the members, that is the last entry of their list, the *roster*. For
// an edit, it is this tab's previous edit, so that its latest signature covers all of them.

import type { MemberKeys } from '../../protocol/documents/crypto/member-keys.ts'
import type { EntrySignatures } from '../../protocol/documents/crypto/signatures.ts'
import { type EntryKind, type LogEntry, ZERO_HASH } from '../../protocol/documents/entry.ts'
import type { DocumentRoster } from '../../protocol/documents/roster.ts'

/** Entries name their signer by its number in the roster, and the creator is the first. */
const CREATOR_NUMBER = 0

export interface SignOptions {
  /** The version of the application's data model. */
  readonly schema?: number
  readonly signer?: MemberKeys
  /** The document's keys, encrypted for members. They travel beside the signed body. */
  readonly envelopes?: readonly Uint8Array[]
}

export class EntrySigner {
  readonly #roster: DocumentRoster
  readonly #signatures: EntrySignatures
  readonly #getOwnKeys: () => MemberKeys
  #lastEditHash = ZERO_HASH

  constructor(roster: DocumentRoster, signatures: EntrySignatures, getOwnKeys: () => MemberKeys) {
    this.#roster = roster
    this.#signatures = signatures
    this.#getOwnKeys = getOwnKeys
  }

  async sign(
    kind: EntryKind,
    body: Uint8Array,
    { schema = 0, signer = this.#getOwnKeys(), envelopes = [] }: SignOptions = {},
  ): Promise<LogEntry> {
    const roster = this.#roster
    const isEdit = kind === 'edit' || kind === 'largeEdit'

    // The signer of `create` is not in the roster yet. Any other entry by a non-member gets the
    // creator's number too, and everyone refuses it, because it lacks an active member's signature.
    const signerNumber = roster.find(signer.id)?.number ?? CREATOR_NUMBER
    const fields = {
      kind,
      schema,
      version: roster.version,
      signer: signerNumber,
      previous: isEdit ? this.#lastEditHash : roster.hashAt(roster.version),
      body,
    }

    const entry = await this.#signatures.sign(signer.key, fields, envelopes)
    if (isEdit) {
      this.#lastEditHash = entry.hash
    }

    return entry
  }
}
