// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { ADDRESS, HEADER, INTRODUCTION, readPreamble } from '../../protocol/mail/crypto/envelope.ts'
import { readHead, splitPublication } from '../../protocol/mail/crypto/prekey-publication.ts'
import {
  ACKNOWLEDGEMENT,
  OWN_COPY,
  tryDecodeContent,
} from '../../protocol/mail/envelope-content.ts'
import { tryDecodeMail } from '../../protocol/mail/frames.ts'
import { CURSOR_CODEC } from '../../protocol/mail/mailbox/cursor.ts'
import { parseMailboxName } from '../../protocol/mail/mailbox/object-name.ts'
import { tryDecodeProbe } from '../../protocol/mail/probe.ts'
import { tryDecodePutRequest, trySplitPutBatch } from '../../protocol/mail/put-request.ts'
import { type Decoders, ofCodec, ofText } from '../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/mail/crypto/envelope.ts': {
    readPreamble,
    header: ofCodec(HEADER),
    address: ofCodec(ADDRESS),
    introduction: ofCodec(INTRODUCTION),
  },
  'protocol/mail/crypto/prekey-publication.ts': { readHead, splitPublication },
  'protocol/mail/envelope-content.ts': {
    tryDecodeContent,
    ownCopy: ofCodec(OWN_COPY),
    acknowledgement: ofCodec(ACKNOWLEDGEMENT),
  },
  'protocol/mail/probe.ts': { tryDecodeProbe },
  'protocol/mail/frames.ts': { tryDecodeMail },
  'protocol/mail/put-request.ts': { tryDecodePutRequest, trySplitPutBatch },
  'protocol/mail/mailbox/cursor.ts': { cursor: ofCodec(CURSOR_CODEC) },
  'protocol/mail/mailbox/object-name.ts': { parseMailboxName: ofText(parseMailboxName) },
}
