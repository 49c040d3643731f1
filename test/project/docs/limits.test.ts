// Compares the numbers in the tables of docs/limits.md with the code.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { ROOM_PRESENCE_BYTES_MAX } from '../../../client/core/base/presence.ts'
import { VIDEO_BITS_PER_SECOND } from '../../../client/features/media/tracks.ts'
import { NAME_LENGTH_MAX } from '../../../protocol/core/base/names.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { DAY_MS, KIB, MIB } from '../../../protocol/core/base/units.ts'
import { DAILY_ALLOWANCES, UPLOAD_SHARE_MAX } from '../../../protocol/core/edge/allowance/limits.ts'
import { SOCKETS_PER_ADDRESS_SETTING } from '../../../protocol/core/edge/rate-limit/limits.ts'
import { LINK_MESSAGE_BYTES_MAX } from '../../../protocol/core/link/limits.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import * as dht from '../../../protocol/dht/limits.ts'
import { PRIVATE_MESSAGE_BYTES_MAX } from '../../../protocol/experimental/private/limits.ts'
import * as agreement from '../../../protocol/features/agreement/limits.ts'
import * as files from '../../../protocol/features/attachments/limits.ts'
import * as compute from '../../../protocol/features/compute/limits.ts'
import * as dag from '../../../protocol/features/dag/limits.ts'
import { NOTIFIED_MEMBERS_MAX } from '../../../protocol/features/documents/feeds/notices.ts'
import { POST_BYTES_MAX, POST_FILES_MAX } from '../../../protocol/features/documents/feeds/posts.ts'
import * as documents from '../../../protocol/features/documents/limits.ts'
import { mayAddShare } from '../../../protocol/features/documents/shares.ts'
import * as topics from '../../../protocol/features/topics/limits.ts'
import * as users from '../../../protocol/features/users/limits.ts'
import * as mail from '../../../protocol/mail/limits.ts'
import { MAILBOX_LIMITS } from '../../../protocol/mail/mailbox/put-limits.ts'
import * as rooms from '../../../protocol/rooms/server/limits.ts'
import { root } from '../../../scripts/paths.ts'
import { FULL_SIZE, range } from '../../company/history.ts'

const { user, address } = DAILY_ALLOWANCES

/** The numbers in each row's second column, in bytes and milliseconds, keyed by its first. */
const ROWS = {
  'Has documents, each granted by name': [FULL_SIZE.documents],
  'Has conversations': [FULL_SIZE.conversations],
  'Has channels': [FULL_SIZE.channels],
  'Has a board whose cards each have comments': [FULL_SIZE.cards],
  'Opens documents in one day': [FULL_SIZE.openedDocuments],
  'Adds colleagues to one document': [FULL_SIZE.addedColleagues],
  'Posts photos in one day, of 4 MB each': [FULL_SIZE.photos],

  "A logged-in user's writes in a day": [user.rows, user.bytes],
  'Of those, uploads': [user.bytes * UPLOAD_SHARE_MAX],
  'The writes of all guests at one IP address in a day': [address.rows, address.bytes],
  "Of those, the guests' uploads": [address.bytes * UPLOAD_SHARE_MAX],

  'Devices of a user': [mail.MAIL_DEVICES_MAX],
  'Rooms and documents that one login has open': [users.OBJECTS_PER_LOGIN_MAX],
  "The same, on all of a user's devices": [users.OBJECTS_PER_USER_MAX],
  'Rooms and documents that a user opens in a day': [users.NEW_OBJECTS_RATE.burst],
  'Tabs of a user in one room': [rooms.CONNECTIONS_OF_PEER_MAX],

  'Tabs in a room': [rooms.ROOM_PEERS_MAX],
  'Tabs in a room from one IP address': [Number(SOCKETS_PER_ADDRESS_SETTING.default)],
  'Members that all link directly': [SMALL_ROOM_PEERS_MAX],
  "A room's name": [NAME_LENGTH_MAX],
  Presence: [ROOM_PRESENCE_BYTES_MAX],
  'A message': [LINK_MESSAGE_BYTES_MAX],
  'The time for a call': [DEFAULT_TIMEOUT_MS],

  'A document': [Number(documents.DOCUMENT_BYTES_MAX.default)],
  'One transaction': [documents.BLOB_BYTES_MAX],
  'Members and unused invite URLs of a private document': [documents.DOCUMENT_MEMBERS_MAX],
  'Your shares that one user has not yet opened': [range(1_000).find((n) => !mayAddShare(n, n))],
  'An invite URL lasts': [documents.INVITATION_LIFETIME_MS],
  'A deletion can be undone for': [documents.UNDELETE_PERIOD_MS],
  'An edge without logins keeps an unused document for': [
    Number(documents.DOCUMENT_IDLE_MS.default),
  ],

  'A post': [POST_BYTES_MAX],
  'The files of a post': [POST_FILES_MAX, files.QUEUED_FILE_BYTES_MAX],
  'Members of a conversation that has `newestPost`': [NOTIFIED_MEMBERS_MAX],

  'An attachment': [files.ATTACHMENT_BYTES_MAX],
  'An attachment that can wait for the edge': [files.QUEUED_FILE_BYTES_MAX],
  'A download': [files.DOWNLOAD_BYTES_DEFAULT],
  'An attachment without a document lasts': [
    files.ATTACHMENT_TTL_DEFAULT_MS,
    files.ATTACHMENT_TTL_MAX_MS,
  ],

  'A mail': [mail.MAIL_MESSAGE_BYTES_MAX],
  'A mail waits for': [mail.MAIL_TTL_MS, mail.MAIL_TTL_MAX_MS],
  "A device's mailbox": [MAILBOX_LIMITS.MAILBOX_MESSAGES_MAX, MAILBOX_LIMITS.MAILBOX_BYTES_MAX],
  'Messages from one user to one device': [MAILBOX_LIMITS.MAILBOX_CONTACTS_PER_SECOND],

  "A peer's video, for all receivers together": [VIDEO_BITS_PER_SECOND],

  "A topic's message": [topics.BODY_BYTES_MAX, topics.INFLATED_BYTES_MAX],
  'Content that the edge stores in the DHT': [dht.DHT_VALUE_BYTES_MAX, dht.DHT_TTL_MS_MAX.value],
  'The value of a name in the DHT': [dht.DHT_NAME_BYTES_MAX, dht.DHT_TTL_MS_MAX.name],

  'Members of an agreement': [agreement.MEMBERS_MAX],
  "A decision's value": [agreement.VALUE_BYTES_MAX],
  'An append': [dag.VALUE_BYTES_MAX],
  "A DAG's `data`": [dag.DATA_BYTES_MAX],
  'Peers that compute together': [compute.PEERS_MAX],
  "A vector, or a task's input or result": [compute.DATA_BYTES_MAX],
  'A message on a private route': [PRIVATE_MESSAGE_BYTES_MAX],
}

const UNITS: Record<string, number> = {
  KiB: KIB,
  MiB: MIB,
  MB: 1e6,
  Mbit: 1e6,
  seconds: 1_000,
  hours: DAY_MS / 24,
  days: DAY_MS,
}

function readNumbers(text: string): number[] {
  return [...text.matchAll(/(\d[\d,]*) ?([a-z]*)/gi)].map(
    ([, digits = '', unit = '']) => Number(digits.replaceAll(',', '')) * (UNITS[unit] ?? 1),
  )
}

it('states the values that the code has, in every row', () => {
  const page = readFileSync(join(root, 'docs/limits.md'), 'utf8')

  // A table's heading is the row before its rule.
  const rows = [...page.matchAll(/^\| (.+?) \| (.+?) \|.*\n(?!\|-)/gm)]
  const stated = rows.map(([, title, value = '']) => [title, readNumbers(value)])

  expect(Object.fromEntries(stated)).toEqual(ROWS)
})
