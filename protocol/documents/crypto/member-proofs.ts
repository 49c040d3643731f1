// Proves that the keys of a document's new member belong to the peer id that is listed with them.
// Otherwise whoever adds a slot to the roster could list keys of their own under someone else's id.

import { concat, equalBytes, utf8, Writer } from '../../core/base/bytes.ts'
import { NO_BYTES } from '../../core/base/units.ts'
import type { PlatformSuite } from '../../core/crypto/platform-suite.ts'
import type { SigningKey } from '../../core/crypto/suite.ts'
import { isKeyOf } from '../../core/identity/keys.ts'
import { SEALING_KEY_CONTEXT } from '../../users/published-keys.ts'
import type { EntryFields } from '../entry.ts'
import { encodeMemberRecord, type MemberRecord } from '../entry-bodies.ts'
import type { DocumentRoster } from '../roster.ts'
import type { RosterChange } from '../roster-slot.ts'
import { documentId } from './document-id.ts'

export interface DocumentContext {
  readonly suite: PlatformSuite
  readonly id: Uint8Array
  readonly roster: DocumentRoster
}

/** With `join`, a member takes over an invitation. With `replace`, it takes over its old slot. */
type TakeOverKind = 'join' | 'replace'

const takeOverContext = (kind: TakeOverKind) => utf8(`waypost/1 document ${kind}`)

/**
 * Returns what the new member signs. `claim` is its member record and the hash of its envelope. The
 * other fields bind that to one position in the roster, and to the slot that it takes over.
 */
function takeOverMessage(previousEntryHash: Uint8Array, oldSlot: number, claim: Uint8Array) {
  return new Writer().bytes(previousEntryHash).u16(oldSlot).bytes(claim).done()
}

/**
 * Returns the body of an entry that takes over `oldSlot`, whose key will sign the entry. The body
 * has the new member's own signature, made with `key`. That also covers its `envelope`, the
 * document's keys encrypted for it, so that nobody can exchange those for false ones.
 */
export async function buildJoinBody(
  { suite, roster }: DocumentContext,
  key: SigningKey,
  kind: TakeOverKind,
  { oldSlot, record, envelope }: { oldSlot: number; record: MemberRecord; envelope: Uint8Array },
): Promise<Uint8Array> {
  const claim = concat([encodeMemberRecord(record), await suite.hash.sha256(envelope)])
  const message = takeOverMessage(roster.hashAt(roster.version), oldSlot, claim)

  return concat([claim, await key.sign(takeOverContext(kind), message)])
}

/** Also resolves to true if the entry adds no slot. */
export async function isNewSlotGenuine(
  document: DocumentContext,
  entry: EntryFields,
  { added, salt = NO_BYTES, proof: memberSignature = NO_BYTES }: RosterChange,
): Promise<boolean> {
  if (added === undefined) {
    return true
  }

  const { hash, signatures } = document.suite
  if (!(await isKeyOf(hash, added.id, added.signingKey))) {
    return false
  }

  switch (entry.kind) {
    // The document's id is derived from its creator's id, so nobody else can pose as the creator.
    case 'create':
      return equalBytes(await documentId(hash, added.id, salt), document.id)

    // An admin has made up the keys of an invitation or a shared slot, so nobody else could sign.
    case 'invite':
    case 'group':
      return true

    // The member is absent, so the admin copies the signature published with its sealing key.
    case 'add':
      return ownsSealingKey(document, added, memberSignature)

    case 'join':
    case 'replace': {
      // The body is the claim followed by the signature (see `buildJoinBody`).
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
 * Resolves to true if the member has signed its sealing key, now or for an earlier slot. Otherwise
 * an admin could list a key of its own, and would still get every new key after its removal. An
 * invitation does not count as an earlier slot, because nobody but the admin vouches for its keys.
 */
async function ownsSealingKey(
  { suite, roster }: DocumentContext,
  { id, signingKey, sealingKey }: MemberRecord,
  signature: Uint8Array,
): Promise<boolean> {
  const isKnown = roster.slots.some(
    (slot) =>
      !slot.invitation && equalBytes(slot.id, id) && equalBytes(slot.sealingKey, sealingKey),
  )

  return isKnown || suite.signatures.verify(signingKey, SEALING_KEY_CONTEXT, sealingKey, signature)
}
