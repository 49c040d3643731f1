// Declares each feature's bases, which are the features that it depends on. A feature may import
// only its bases, and must be deleted if one of them is.

/** Features that are not listed here depend only on the core. */
export const BASES: Readonly<Record<string, readonly string[]>> = {
  'admin/protection': ['monitoring'],
  /** The recovery drill writes mail and DHT records. */
  'admin/recovery': ['dht', 'mail'],
  agreement: ['connections', 'users'],
  compute: ['connections', 'dht'],
  dag: ['agreement'],
  dht: ['connections'],
  /** `waypost doctor` stores a mail, a document and a DHT record. */
  doctor: ['dht', 'documents', 'mail'],
  documents: ['attachments', 'connections', 'users'],
  mail: ['users'],
  media: ['connections'],
  monitoring: ['admin/blacklist', 'dht', 'mail'],
  node: ['connections', 'dht', 'mail', 'peer-exchange'],
  peer: ['connections', 'dht', 'documents', 'node', 'private', 'topics'],
  'peer-exchange': ['dht'],
  private: ['mail'],
  /** `waypost/react` has hooks for these features, and imports each one when it is first used. */
  react: ['agreement', 'attachments', 'documents', 'topics', 'users'],
  server: ['attachments', 'documents', 'mail', 'users'],
  topics: ['connections'],
}

/** Returns a feature and all features that are built on it. Throws if `BASES` contains a cycle. */
export function withDependents(feature: string, below: readonly string[] = []): readonly string[] {
  if (below.includes(feature)) {
    throw new Error(`these features depend on each other in a cycle: ${below.join(', ')}`)
  }

  const dependents = Object.keys(BASES).filter((other) => BASES[other]?.includes(feature))
  return [
    feature,
    ...dependents.flatMap((dependent) => withDependents(dependent, [...below, feature])),
  ]
}
