// A file that is sent by mail expires. To keep it, file-copies.ts attaches a *copy* to the user's
// *history*, the document that stores their messages. This module chooses which files to copy.
// Copies count against the user's own storage budget, so no sender may cause too many of them.
//
// A *contact* is a user to whom this user has written, and has an allowance of their own. Everyone
// else is a *stranger*. Strangers share one allowance, because anyone can register many accounts.

import { MIB } from '../../../protocol/core/base/units.ts'
import type { Attachment } from '../../attachments/index.ts'
import { fileKey } from './content-files.ts'
import type { ListedMessage } from './store.ts'

/** A file, and one of the messages that contain it. */
export interface MessageFile {
  readonly file: Attachment
  readonly messageKey: string
}

interface Allowance {
  readonly bytesMax: number
  /** A smaller file is charged this much. */
  readonly fileBytesMin: number
}

/** This fits the largest file that a history can send, and is about a quarter of the budget. */
const CONTACT_ALLOWANCE: Allowance = { bytesMax: 64 * MIB, fileBytesMin: 0 }
/** The edge also limits the number of uploads a day, which strangers must not use up either. */
const STRANGERS_ALLOWANCE: Allowance = { bytesMax: 20 * MIB, fileBytesMin: MIB }

interface History {
  /** The id of the history's document, which owns the copies. */
  readonly historyId: string
  hasCopy(file: Attachment): boolean
}

/** Returns the files to copy: first the user's own, then those of contacts, then of strangers. */
export function planCopies(messages: readonly ListedMessage[], history: History): MessageFile[] {
  // Newer files get the remaining space first, because older ones may have expired by now.
  const newestFirst = messages.toSorted((one, other) => other.sentAtMs - one.sentAtMs)
  const own = newestFirst.filter(({ isOwn }) => isOwn)
  const received = newestFirst.filter(({ isOwn }) => !isOwn)

  // `userId` is the other party: the recipient of our own message, or the sender of a received one.
  const contacts = new Set(own.flatMap(({ userId }) => userId ?? []))
  const { fromEachContact, fromStrangers } = groupBySender(received, contacts)

  // The files of our own message may not be at the edge until it has been sent.
  const sent = own.filter(({ state }) => state !== 'pending' && state !== 'failed')

  const ownFiles = listExpiringFiles(sent, history).filter(({ file }) => !history.hasCopy(file))
  const contactFiles = fromEachContact.flatMap((fromContact) =>
    selectWithin(fromContact, CONTACT_ALLOWANCE, history),
  )
  const strangerFiles = selectWithin(fromStrangers, STRANGERS_ALLOWANCE, history)

  return [...ownFiles, ...contactFiles, ...strangerFiles]
}

/** Splits received messages into one list for each contact, and one list for all strangers. */
function groupBySender(received: readonly ListedMessage[], contacts: ReadonlySet<string>) {
  const byContact = new Map<string, ListedMessage[]>()
  for (const contact of contacts) {
    byContact.set(contact, [])
  }

  const fromStrangers: ListedMessage[] = []
  for (const message of received) {
    if (message.userId !== undefined && contacts.has(message.userId)) {
      byContact.get(message.userId)?.push(message)
    } else {
      fromStrangers.push(message)
    }
  }

  return { fromEachContact: [...byContact.values()], fromStrangers }
}

/** Charges the existing copies to the allowance, and returns the other files that still fit. */
function selectWithin(
  messages: readonly ListedMessage[],
  { bytesMax, fileBytesMin }: Allowance,
  history: History,
): MessageFile[] {
  const files = listExpiringFiles(messages, history)
  const costOf = ({ file }: MessageFile) => Math.max(file.size, fileBytesMin)

  // A file has one copy, however many messages contain it, so it is charged only once.
  const copied = files.filter(({ file }) => history.hasCopy(file))
  const costByFile = new Map(copied.map((each) => [fileKey(each.file), costOf(each)]))
  let usedBytes = [...costByFile.values()].reduce((sum, cost) => sum + cost, 0)

  const fitting: MessageFile[] = []
  for (const candidate of files.filter(({ file }) => !history.hasCopy(file))) {
    if (usedBytes + costOf(candidate) <= bytesMax) {
      usedBytes += costOf(candidate)
      fitting.push(candidate)
    }
  }

  return fitting
}

/** Leaves out the history's own attachments and those of a room, neither of which expire. */
function listExpiringFiles(
  messages: readonly ListedMessage[],
  { historyId }: History,
): MessageFile[] {
  return messages.flatMap(({ key, files }) =>
    files
      .filter(({ document, room }) => document !== historyId && room === undefined)
      .map((file) => ({ file, messageKey: key })),
  )
}
