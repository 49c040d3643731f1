// Opens the *network state*, a built-in DAG in which the members of an agreement record their
// topology. protocol/features/dag/network-state.ts has its rules, and topology-reporter.ts
// appends what this node observes.

import {
  applyChange,
  areValidCapabilities,
  isValidChange,
} from '../../../protocol/features/dag/network-state.ts'
import {
  type CallOptions,
  checkOptions,
  getFeatureHost,
  getOpenHandle,
  type PeerId,
} from '../../host/index.ts'
import { getOpenAgreement } from '../agreement/index.ts'
import type { NetworkState, NetworkStateOptions } from './api.ts'
import { type AnyAgreement, openDag } from './open-dag.ts'
import { TopologyReporter } from './topology-reporter.ts'

/**
 * Opens the DAG `waypost/network`, in which the members record which of them are online and which
 * links they have. This node then reports its own links, so all members learn the topology. Like
 * `openDag`, it returns its handle at once.
 *
 * @example
 * const network = openNetworkState(agreement, { capabilities: ['relay'] })
 * network.on('final', ({ value, isAccepted }) => isAccepted && console.log(value.type, value.peer))
 */
export function openNetworkState(
  agreement: AnyAgreement,
  options: NetworkStateOptions = {},
): NetworkState {
  const { waypost, getAccess } = getOpenAgreement(agreement, 'openNetworkState')
  checkOptions('openNetworkState', options, ['capabilities', 'timeoutMs', 'signal'])

  const { capabilities = [], ...limits } = options
  if (!areValidCapabilities(capabilities)) {
    throw new TypeError(
      'openNetworkState: capabilities must be strings, of up to 900 bytes in total',
    )
  }

  const rules = { validate: isValidChange, apply: applyChange }
  const dag = openDag(agreement, 'waypost/network', { ...limits, ...rules })
  const handle = getOpenHandle(dag, 'openNetworkState')
  let reporter: TopologyReporter | undefined
  let isLeaving = false

  handle.follow(dag.signal, ({ isReady }) => {
    if (isReady && !isLeaving && reporter === undefined) {
      const host = getFeatureHost(waypost, 'dag')
      const announcement = { type: 'node-joined', peer: host.self.id, capabilities } as const
      reporter = new TopologyReporter(host, getAccess(), dag, announcement)
    }
  })

  const reportLeaving = (callOptions?: CallOptions) =>
    dag.append({ type: 'node-left', peer: waypost.id as PeerId, isGraceful: true }, callOptions)

  const leave = async (callOptions?: CallOptions) => {
    isLeaving = true
    reporter?.stop()

    try {
      await handle.resource.whenReady('leave', callOptions, reportLeaving)
    } finally {
      await dag.close()
    }
  }

  // `ready` resolves to this same object, and so has `leave` too.
  return Object.assign(dag, { leave }) as Omit<NetworkState, 'ready'> as NetworkState
}
