// ChaCha20-Poly1305 and ML-DSA in JavaScript, from the noble libraries. Only features and
// persistent identities need them, and load them only if WebCrypto lacks one. The prefix `pure`
// distinguishes them from their `native` counterparts.

import { chacha20poly1305 } from '@noble/ciphers/chacha.js'
import { toAead } from './pure-aead.ts'

export { pureMlDsa } from './pure-ml-dsa.ts'

export const pureAead = toAead(chacha20poly1305)
