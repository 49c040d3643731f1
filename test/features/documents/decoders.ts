// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { parseUrl } from '../../../client/features/documents/vault/document-url.ts'
import { Reader } from '../../../protocol/core/base/formats/bytes.ts'
import { DocumentAcl } from '../../../protocol/features/documents/acl.ts'
import {
  type EntryFields,
  type LogEntry,
  parseLogEntry,
  readBlobName,
  readLogPosition,
  readMemberRecord,
  readRole,
} from '../../../protocol/features/documents/entry.ts'
import { NOTICES } from '../../../protocol/features/documents/feeds/notices.ts'
import {
  describePost,
  FEED_NEWS,
  FEED_PAGE,
  FEED_READ,
  FEED_WRITE,
  type OpenedPost,
  WRITE_OUTCOME,
} from '../../../protocol/features/documents/feeds/posts.ts'
import {
  ENTRY_LIST,
  parseDocumentFrame,
  parseDocumentRequest,
  parsePage,
  parseRead,
  parseSender,
  VERSION_PAGE,
} from '../../../protocol/features/documents/frames.ts'
import { SHARE } from '../../../protocol/features/documents/shares.ts'
import {
  type Decoders,
  ofCodec,
  ofText,
  rejectingWith,
  unlessEmpty,
} from '../../support/decoder.ts'

const KINDS = ['create', 'invite', 'add', 'join', 'replace', 'leave', 'remove'] as const

/**
 * Reads the input as ACL entries whose signatures are valid, and returns the kinds of those that
 * the ACL accepts. Each entry is a kind, a signer, the length of its body and the start of its
 * body. The rest of the body repeats the ACL's version, so that the input can be short and each
 * new member still has different keys.
 */
function aclAfter(bytes: Uint8Array) {
  const acl = new DocumentAcl()
  const from = new Reader(bytes)
  while (from.remaining > 0) {
    const [kind = 'create', signer, body] = [
      KINDS[from.u8()],
      from.u8(),
      new Uint8Array(from.u16()),
    ]

    const { version } = acl
    body.fill(version).set(from.bytes(from.u8()).subarray(0, body.length))

    const entry = {
      kind,
      signer,
      version,
      previous: acl.hashAt(version),
      body,
      envelopes: [] as readonly Uint8Array[],
      hash: new Uint8Array(32).fill(version),
    } as LogEntry

    const change = acl.planChange(entry)
    if (change !== undefined) {
      acl.apply(entry, change)
    }
  }

  return unlessEmpty(acl.entries.map(({ kind }) => kind))
}

export const decoders: Decoders = {
  'protocol/features/documents/entry.ts': {
    parseLogEntry,
    readBlobName: (body) => readBlobName({ body } as EntryFields),
    readLogPosition: (body) => readLogPosition({ body } as EntryFields),
    memberRecord: (bytes) => {
      const from = new Reader(bytes)
      return [readRole(from), readMemberRecord(from)]
    },
  },
  'protocol/features/documents/frames.ts': {
    parseDocumentFrame,
    parseDocumentRequest: (bytes) => {
      const frame = parseDocumentFrame(bytes)
      return frame && parseDocumentRequest(frame)
    },
    parseRead,
    parsePage,
    parseSender,
    entryList: ofCodec(ENTRY_LIST),
    versionPage: ofCodec(VERSION_PAGE),
  },
  'protocol/features/documents/feeds/posts.ts': {
    feedRead: ofCodec(FEED_READ),
    feedPage: ofCodec(FEED_PAGE),
    feedWrite: ofCodec(FEED_WRITE),
    feedOutcome: ofCodec(WRITE_OUTCOME),
    feedNews: ofCodec(FEED_NEWS),
    postBody: (body) => describePost({ body, author: {}, postedAtMs: 0 } as OpenedPost),
  },
  'protocol/features/documents/feeds/notices.ts': { notices: ofCodec(NOTICES) },
  'protocol/features/documents/acl.ts': { acl: aclAfter },
  'protocol/features/documents/shares.ts': { share: ofCodec(SHARE) },
  'client/features/documents/vault/document-url.ts': {
    parseUrl: rejectingWith(
      (error) => error.message.includes('URL is incomplete'),
      ofText(parseUrl),
    ),
  },
}
