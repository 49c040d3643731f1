// Passes a client's incoming messages to all DAGs that it has open.

import { type Endpoint, type FeatureHost, oncePer } from '../../host/index.ts'

interface RoutedDag {
  /** Gets the messages for all DAGs, and ignores those that are not its own. */
  receive(from: Endpoint, bytes: Uint8Array): void
}

const getMessageReceivers = oncePer((host: FeatureHost) => {
  const dags = new Set<RoutedDag>()

  host.peers.onMessage((from, bytes) => {
    for (const dag of dags) {
      dag.receive(from, bytes)
    }
  })

  return dags
})

/** Routes to the DAG until `closed` aborts. */
export function routeMessagesTo(host: FeatureHost, dag: RoutedDag, closed: AbortSignal): void {
  const receivers = getMessageReceivers(host)
  receivers.add(dag)
  closed.addEventListener('abort', () => receivers.delete(dag))
}
