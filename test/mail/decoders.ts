// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { ACKNOWLEDGEMENT } from '../../protocol/mail/acknowledgement.ts'
import { ADDRESS, HEADER, INTRODUCTION, readPreamble } from '../../protocol/mail/crypto/envelope.ts'
import { readHead, splitPublication } from '../../protocol/mail/crypto/prekey-publication.ts'
import {
  OWN_COPY,
  tryDecodeContent,
  tryDecodeLinkFrame,
} from '../../protocol/mail/envelope-content.ts'
import { tryDecodeMail, tryDecodePutRequest, trySplitPutBatch } from '../../protocol/mail/frames.ts'
import { CURSOR } from '../../protocol/mail/mailbox/cursor.ts'
import { parseMailboxName } from '../../protocol/mail/mailbox/devices.ts'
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
    tryDecodeLinkFrame,
    ownCopy: ofCodec(OWN_COPY),
  },
  'protocol/mail/acknowledgement.ts': { acknowledgement: ofCodec(ACKNOWLEDGEMENT) },
  'protocol/mail/frames.ts': { tryDecodeMail, tryDecodePutRequest, trySplitPutBatch },
  'protocol/mail/mailbox/cursor.ts': { cursor: ofCodec(CURSOR) },
  'protocol/mail/mailbox/devices.ts': { parseMailboxName: ofText(parseMailboxName) },
}
