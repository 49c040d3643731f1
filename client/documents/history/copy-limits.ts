// A file that is sent by mail expires. To keep it, file-copies.ts attaches a *copy* to the user's
// *history*, the document that stores their messages. This module chooses which files to copy.
//
// Copies count against the user's own budget at the edge. So the copy of a received file is
// *optional*: the edge accepts it only while enough budget is left for the user's own files, and
// for those of other senders.
//
// A *contact* is a user to whom this user has written, and everyone else is a *stranger*. Strangers
// share a small allowance, so that spam cannot take the space of the contacts' files.

import { MIB } from '../../../protocol/core/base/units.ts'
import type { Attachment } from '../../attachments/index.ts'
import { fileKey } from './content-files.ts'
import type { ListedMessage } from './store.ts'

/** A file, and one of the messages that contain it. */
export interface MessageFile {
  readonly file: Attachment
  readonly messageKey: string
}

export interface PlannedFile extends MessageFile {
  /** The message's other party, which for a received file is its sender. */
  readonly userId: string | undefined
  readonly isOwn: boolean
}

/** The files to copy, each list with the most important ones first. */
interface CopyPlan {
  readonly own: readonly PlannedFile[]
  readonly received: readonly PlannedFile[]
}

const STRANGERS_BYTES_MAX = 20 * MIB
/** A stranger's smaller file is charged this much, because the edge also limits their number. */
const STRANGER_FILE_BYTES_MIN = MIB

interface History {
  /** The id of the history's document, which owns the copies. */
  readonly historyId: string
  hasCopy(file: Attachment): boolean
}

export function planCopies(messages: readonly ListedMessage[], history: History): CopyPlan {
  // Newer files get the remaining space first, because older ones may have expired by now.
  const newestFirst = messages.toSorted((one, other) => other.sentAtMs - one.sentAtMs)
  const own = newestFirst.filter(({ isOwn }) => isOwn)
  const received = newestFirst.filter(({ isOwn }) => !isOwn)

  // `userId` is the other party: the recipient of our own message, or the sender of a received one.
  const contacts = new Set(own.flatMap(({ userId }) => userId ?? []))
  const isFromContact = ({ userId }: ListedMessage) => userId !== undefined && contacts.has(userId)
  const fromContacts = received.filter(isFromContact)
  const fromStrangers = received.filter((message) => !isFromContact(message))

  // The files of our own message may not be at the edge until it has been sent.
  const sent = own.filter(({ state }) => state !== 'pending' && state !== 'failed')

  const lacksCopy = ({ file }: MessageFile) => !history.hasCopy(file)
  const ownFiles = listExpiringFiles(sent, history).filter(lacksCopy)
  const contactFiles = listExpiringFiles(fromContacts, history).filter(lacksCopy)
  const strangerFiles = selectWithinAllowance(listExpiringFiles(fromStrangers, history), history)

  return { own: ownFiles, received: [...takeTurns(contactFiles), ...strangerFiles] }
}

/** Puts each sender's first file before anyone's second, so that they share the daily budget. */
function takeTurns(files: readonly PlannedFile[]): PlannedFile[] {
  const turnsBySender = new Map<string | undefined, number>()
  const numbered = files.map((file) => {
    const turn = turnsBySender.get(file.userId) ?? 0
    turnsBySender.set(file.userId, turn + 1)
    return { file, turn }
  })

  return numbered.sort((one, other) => one.turn - other.turn).map(({ file }) => file)
}

/** Charges the existing copies to the strangers' allowance, and returns the others that fit. */
function selectWithinAllowance(files: readonly PlannedFile[], history: History): PlannedFile[] {
  const chargedBytes = ({ file }: MessageFile) => Math.max(file.size, STRANGER_FILE_BYTES_MIN)

  // A file has one copy, however many messages contain it, so it is charged only once.
  const copied = files.filter(({ file }) => history.hasCopy(file))
  const bytesByFile = new Map(copied.map((each) => [fileKey(each.file), chargedBytes(each)]))
  let usedBytes = [...bytesByFile.values()].reduce((sum, bytes) => sum + bytes, 0)

  const fitting: PlannedFile[] = []
  for (const candidate of files.filter(({ file }) => !history.hasCopy(file))) {
    if (usedBytes + chargedBytes(candidate) <= STRANGERS_BYTES_MAX) {
      usedBytes += chargedBytes(candidate)
      fitting.push(candidate)
    }
  }

  return fitting
}

/**
 * Leaves out the history's own attachments and those of a room, neither of which expire, and the
 * damaged ones, which cannot be copied.
 */
function listExpiringFiles(
  messages: readonly ListedMessage[],
  { historyId }: History,
): PlannedFile[] {
  return messages.flatMap(({ key, files, damagedIds, userId, isOwn }) =>
    files
      .filter(({ document, room }) => document !== historyId && room === undefined)
      .filter(({ id }) => !damagedIds.includes(id))
      .map((file) => ({ file, messageKey: key, userId, isOwn })),
  )
}
