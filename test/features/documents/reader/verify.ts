// Checks the signatures, roles and order of a document's entries, and decrypts them.

import {
  documentId,
  fieldsOf,
  isSigned,
  join,
  memberId,
  sha256,
  uint,
  unseal,
  zeros,
} from './crypto.ts'

export const KIND = {
  edit: 0,
  largeEdit: 1,
  checkpoint: 2,
  create: 3,
  invite: 4,
  join: 5,
  remove: 6,
  leave: 7,
  add: 8,
  replace: 9,
}
const ROLE = { read: 0, write: 1, admin: 2 }
const RECORD_BYTES = 32 + 1985 + 1216 + 32
const ENVELOPE_BYTES = 1200

export function parseEntry(id: Buffer, bytes: Buffer) {
  const outer = fieldsOf(bytes)
  const signature = outer.take(outer.number(2))
  const envelopes = outer.list(() => outer.take(ENVELOPE_BYTES))
  const content = outer.take()
  const { number, take } = fieldsOf(content)
  const [format, kind, , version, signer] = [number(1), number(1), number(2), number(2), number(2)]
  check(format === 1 && kind <= KIND.replace, 'an entry has an unknown format or kind')

  return {
    signature,
    envelopes,
    hash: sha256(id, content),
    kind,
    version,
    signer,
    previous: take(32),
    body: take(),
  }
}

export type Entry = ReturnType<typeof parseEntry>

export interface StoredDocument {
  readonly id: Buffer
  readonly acl: Entry[]
  checkpoint?: Entry
  log: Entry[]
  /** The blobs, keyed by their hex-encoded hash. */
  readonly blobs: Map<string, Buffer>
}

/**
 * `from` and `until` are the indexes of the ACL entries that added and removed this member or
 * invitation.
 */
interface Slot {
  readonly id: Buffer
  readonly key: Buffer
  readonly role: number
  readonly isInvitation: boolean
  readonly from: number
  until: number
  /**
   * Holds the latest keys that were issued to the slot. The document's creator derives its first
   * keys instead.
   */
  envelope?: Buffer | undefined
}

function check(condition: unknown, problem: string): asserts condition {
  if (!condition) {
    throw new Error(problem)
  }
}

const hasSigned = ({ key }: Slot, { hash, signature }: Entry) =>
  isSigned(key, 'waypost/1 document entry', hash, signature)

const needsAdmin = ({ kind }: Pick<Entry, 'kind'>) =>
  [KIND.invite, KIND.remove, KIND.add].includes(kind)

export class Acl {
  readonly slots: Slot[] = []
  readonly removals: {
    readonly index: number
    readonly kept: Buffer[]
    readonly previousKey: Buffer
  }[] = []
  readonly length: number

  constructor({ id, acl }: StoredDocument) {
    this.length = acl.length
    for (const [index, entry] of acl.entries()) {
      const previous = acl[index - 1]?.hash ?? zeros(32)
      check(
        entry.version === index && entry.previous.equals(previous),
        `acl entry ${index} is out of order`,
      )
      check(
        (entry.kind === KIND.create) === (index === 0),
        'the ACL must begin with its only `create`',
      )

      if (index === 0) {
        this.#create(id, entry)
      }

      const signer = this.signerOf({ ...entry, version: index || 1 })

      // The next round of this loop checks the entry that covers this one.
      const next = acl[index + 1]
      const isCovered =
        entry.signature.length === 0 &&
        next?.signer === entry.signer &&
        [entry, next].every(needsAdmin)
      check(isCovered || hasSigned(signer, entry), `acl entry ${index} has a wrong signature`)

      if (index > 0) {
        this.#change(entry, signer)
      }
    }
  }

  signerOf({ signer, version }: Entry): Slot {
    const slot = this.slots[signer]
    const isThere =
      slot !== undefined && version <= this.length && slot.from < version && version <= slot.until
    check(isThere, `slot ${signer} is not in version ${version} of the acl`)

    return slot
  }

  epochOf({ version }: Entry): number {
    return this.removals.filter(({ index }) => index < version).length
  }

  isVoid(entry: Entry): boolean {
    const removal = this.removals.at(-1)
    if (removal === undefined || this.signerOf(entry).until > removal.index) {
      return false
    }

    return !removal.kept.some((hash) => hash.equals(entry.hash))
  }

  #create(id: Buffer, { body }: Entry): void {
    const { number, take } = fieldsOf(body)
    const creator = this.#add(0, number(1), take(RECORD_BYTES))
    check(documentId(creator.id, take(32)).equals(id), 'the ACL belongs to another document')
  }

  #add(from: number, role: number, record: Buffer, isInvitation = false): Slot {
    const [id, key] = [record.subarray(0, 32), record.subarray(32, 32 + 1985)]
    check(memberId(key).equals(id), 'the id in a member record does not match its key')
    const slot = { id, key, role, isInvitation, from, until: Number.POSITIVE_INFINITY }
    this.slots.push(slot)

    return slot
  }

  #checkMaySign(kind: number, signer: Slot): void {
    const isAllowed =
      signer.isInvitation === (kind === KIND.join) &&
      (!needsAdmin({ kind }) || signer.role === ROLE.admin)
    check(
      kind > KIND.create && isAllowed,
      `slot ${this.slots.indexOf(signer)} may not sign kind ${kind}`,
    )
  }

  #change({ kind, version: index, previous, body, envelopes }: Entry, signer: Slot): void {
    this.#checkMaySign(kind, signer)

    const proven = join(previous, uint(2, this.slots.indexOf(signer)), body.subarray(0, -3309))
    const { number, take, list } = fieldsOf(body)
    const present = () => this.slots.filter(({ until }) => until > index)
    const signedEnvelopes = () => {
      const isSignedHash = take(32).equals(sha256(...envelopes))
      check(envelopes.length === 0 || isSignedHash, 'the envelopes have a wrong hash')
      return envelopes
    }

    const endSlotsWithId = (record: Buffer) => {
      for (const slot of present().filter(({ id }) => id.equals(record.subarray(0, 32)))) {
        slot.until = index
      }
    }

    /** The signer hands its role over to a new key, which proves that it agrees. */
    const succeedSigner = (record: Buffer, action: 'join' | 'replace') => {
      signer.until = index

      const member = this.#add(index, signer.role, record)
      member.envelope = signedEnvelopes()[0]

      const hasProof = isSigned(member.key, `waypost/1 document ${action}`, proven, take())
      check(hasProof, `a ${action} entry has an invalid proof`)
    }

    if (kind === KIND.invite) {
      const invitation = this.#add(index, number(1), take(RECORD_BYTES), true)
      take(4)
      invitation.envelope = signedEnvelopes()[0]
    } else if (kind === KIND.join) {
      const record = take(RECORD_BYTES)
      endSlotsWithId(record)
      succeedSigner(record, 'join')
    } else if (kind === KIND.replace) {
      const record = take(RECORD_BYTES)
      const isMember = present().some(({ id }) => id.equals(record.subarray(0, 32)))
      check(!isMember, 'a new key is already a member')
      succeedSigner(record, 'replace')
    } else if (kind === KIND.add) {
      const role = number(1)
      const record = take(RECORD_BYTES)
      endSlotsWithId(record)
      this.#add(index, role, record).envelope = signedEnvelopes()[0]
    } else if (kind === KIND.remove) {
      const ended = list(() => this.slots[number(2)])
      for (const slot of present()) {
        if (ended.includes(slot)) {
          slot.until = index
        }
      }

      this.removals.push({ index, kept: list(() => take(32)), previousKey: take(60) })

      const issued = signedEnvelopes()
      for (const [at, slot] of present().entries()) {
        slot.envelope = issued[at]
      }
    } else {
      signer.until = index
    }
  }
}

function checkCheckpoint(acl: Acl, entry: Entry): void {
  const signer = acl.signerOf(entry)
  const isByWriter = signer.role !== ROLE.read && !signer.isInvitation
  check(entry.kind === KIND.checkpoint && isByWriter, 'the checkpoint was not signed by a writer')
  check(hasSigned(signer, entry), 'the checkpoint has a wrong signature')
}

/**
 * Checks the log backwards, because a signature also covers the earlier entries from the same tab.
 */
function checkLog(acl: Acl, log: Entry[]): void {
  const covered = new Set<string>()
  const later = new Set<string>()

  for (const entry of log.toReversed()) {
    const signer = acl.signerOf(entry)
    const [hash, previous] = [entry.hash.toString('hex'), entry.previous.toString('hex')]
    check(
      entry.kind <= KIND.largeEdit && signer.role !== ROLE.read && !signer.isInvitation,
      'an edit was not signed by a writer',
    )
    check(!later.has(previous) && !later.has(hash), 'an edit is out of order')
    check(
      covered.has(`${entry.signer} ${hash}`) || hasSigned(signer, entry),
      'an edit has a wrong signature',
    )
    covered.add(`${entry.signer} ${previous}`)
    later.add(hash)
  }
}

/**
 * Returns the checkpoint and the edits as Yjs updates. `readKey` must be the read key of the latest
 * epoch.
 */
export function verifiedUpdates(stored: StoredDocument, readKey: Uint8Array): Uint8Array[] {
  const acl = new Acl(stored)
  const { checkpoint } = stored
  if (checkpoint !== undefined) {
    checkCheckpoint(acl, checkpoint)
  }

  checkLog(acl, stored.log)

  const keys = [readKey]
  for (const { previousKey } of acl.removals.toReversed()) {
    keys.unshift(unseal(keys[0] as Uint8Array, 'previous key', previousKey))
  }

  return [...(checkpoint ? [checkpoint] : []), ...stored.log].flatMap((entry) => {
    const sealed =
      entry.kind === KIND.edit ? entry.body : stored.blobs.get(entry.body.toString('hex', 0, 32))
    const isIntact =
      entry.kind === KIND.edit || (sealed && sha256(sealed).equals(entry.body.subarray(0, 32)))
    check(sealed && isIntact, 'a blob has a wrong hash')

    if (acl.isVoid(entry)) {
      return []
    }

    try {
      return [
        unseal(
          keys[acl.epochOf(entry)] as Uint8Array,
          entry.kind === KIND.checkpoint ? 'checkpoint' : 'edit',
          sealed,
        ),
      ]
    } catch {
      // An entry that does not decrypt counts as empty.
      return []
    }
  })
}
