// Reads the name that `logObjectName` (workers/features/documents/logs.ts) gives a document's object.

/** `room` is empty for a private document. It is the only part that can contain slashes. */
export function parseLogName({ id }: Pick<DurableObjectState, 'id'>) {
  const [network = '', _documentId, ...roomParts] = (id.name ?? '').split('/')
  return { network, room: roomParts.join('/') }
}
