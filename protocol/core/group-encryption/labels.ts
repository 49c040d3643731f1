// Labels that separate the uses of keys and hashes of broadcasts. Each is used for one thing only.

import { utf8 } from '../base/bytes.ts'

/** With the network and the room, so that nothing is valid in another room. */
export const BROADCAST_ROOM = utf8('waypost/1 broadcast room')
/** From a chain key: the key of one message. */
export const BROADCAST_MESSAGE = utf8('waypost/1 broadcast message')
/** From a chain key: the next chain key. */
export const BROADCAST_STEP = utf8('waypost/1 broadcast step')
