// Why a part of a broadcast was dropped. Drops are counted and never change keys.

export const BROADCAST_DROPS = [
  'malformed', // wrong layout, size or padding
  'wrong-room', // a service message for another room
  'not-a-member', // the room does not list the sender, and did not in time
  'no-key', // the key did not arrive in time
  'too-much-held', // too many frames wait for keys, or for their sender to join
  'overloaded', // frames arrive faster than they are decrypted
  'earlier', // sent before our key begins, probably before we joined
  'passed', // received before, or a later one was
  'too-far', // too many broadcasts were lost before it, or it is forged
  'unopened', // cannot be decrypted: changed, or from another sender
  'key-erased', // its key was replaced and erased
  'key-known', // a key that we have already
  'unwanted', // a key request from a former member, while we have no key, or too soon after the last one
] as const

export type BroadcastDrop = (typeof BROADCAST_DROPS)[number]
