// Decodes mail frames for tests, which should fail on a malformed frame.

import * as t from '../../../protocol/core/base/formats/codec.ts'
import { MAIL_CODEC } from '../../../protocol/mail/frames.ts'

/** Throws a WireError if the frame is malformed. */
export const decodeMail = (bytes: Uint8Array) => t.decode(MAIL_CODEC, bytes)
