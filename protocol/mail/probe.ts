// The one question that mail asks over a link: whether a connected tab runs mail at all. A tab
// that does sends the answer. For any other, its client replies that the feature is absent.

import * as t from '../core/base/codec.ts'

export const PROBE = t.oneOf('question', 'answer')
