// Declares the bases of features. A feature may import only its bases, and is deleted with them.

/** A feature without a line here is built on the core alone. */
export const BASES: Readonly<Record<string, readonly string[]>> = {
  agreement: ['connections'],
  compute: ['connections', 'dht'],
  documents: ['connections'],
  ipfs: ['dht'],
  mesh: ['connections', 'dht'],
  network: ['blacklist', 'dht', 'mail'],
  node: ['dht'],
  peer: ['connections', 'dht', 'documents', 'node', 'private', 'topics'],
  'peer-exchange': ['dht'],
  private: ['mail'],
  protection: ['network'],
  push: ['mail'],
  /** The drill writes mail and records. */
  recovery: ['dht', 'mail'],
  topics: ['connections'],
  'react-documents': ['documents', 'react'],
}

/** Returns a feature and all features that are built on it. A cycle in `BASES` throws. */
export function withDependents(feature: string, below: readonly string[] = []): readonly string[] {
  if (below.includes(feature)) throw new Error(`features are built on each other: ${below.join(', ')}`)
  const dependents = Object.keys(BASES).filter((other) => BASES[other]?.includes(feature))
  return [feature, ...dependents.flatMap((dependent) => withDependents(dependent, [...below, feature]))]
}
