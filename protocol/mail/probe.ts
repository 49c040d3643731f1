// The one question that mail asks over a link: whether a connected tab runs mail at all. A tab
// that does sends the answer. For any other, its client replies that the feature is absent.

import * as t from '../core/base/formats/codec.ts'

const PROBE = t.oneOf('question', 'answer')

export const encodeProbe = (probe: t.Infer<typeof PROBE>) => t.encode(PROBE, probe)
export const tryDecodeProbe = (bytes: Uint8Array) => t.tryDecode(PROBE, bytes)
