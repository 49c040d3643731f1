// Yjs marks the global object, and logs an error if a second copy of it is evaluated, because types
// from two copies do not mix. The edge's copy exchanges only bytes with the application's, and each
// simulated isolate has its own, so for those the message would be a false alarm.

const SHARED_MARK = '"__ $YJS$ __"'

/**
 * Makes the copy of Yjs in a bundle use a mark that no other copy sees. It has the same length, so
 * the bundle's source map stays valid.
 */
export function withPrivateYjs(bundle: string): string {
  return bundle.replaceAll(SHARED_MARK, 'Symbol()'.padEnd(SHARED_MARK.length))
}
