// The DHT page: a record's key and shard, and how peers find it with the edge and without it.

import type { Place } from '../dht/locate.ts'
import { latency } from '../format.ts'
import type { PageProps } from '../router.ts'
import { handleSubmit, Problem } from '../ui/form.tsx'
import { Panel } from '../ui/panel.tsx'
import { AUTHOR, DhtNodes, type Lookup, RECORD_NAME, RECORD_VALUE } from './dht-nodes.ts'
import { EdgeSwitch, Links, PeerChoice, Progress, usePeers } from './parts.tsx'
import { NAMES } from './peer-group.ts'

const LIST = new Intl.ListFormat('en')

/** The peers have many WebRTC connections, so they run only while the page is shown. */
export function Page({ isVisible }: PageProps) {
  return <div>{isVisible && <Dht />}</div>
}

function Dht() {
  const nodes = usePeers((onChange) => new DhtNodes(onChange))
  const isReady = nodes.place !== undefined && !nodes.isLookingUp
  const choose = (name: string) => nodes.choose(name)

  return (
    <div class="mesh dht">
      <div class="introduction">
        <h2>
          A record is found by its key, <span>even without the server.</span>
        </h2>
        <p>
          Sixteen real peers in this tab open the DHT with <code>mesh: true</code>, and Ada
          publishes a signed record. One shard of your edge stores it, and peers near its key keep
          copies. The last four join later, and have none. Cut off the edge to see who answers them.
        </p>
      </div>
      <form onSubmit={handleSubmit(() => void nodes.lookUp())}>
        <EdgeSwitch group={nodes} isReady={isReady} onCut={() => nodes.lookUp()} />
        <PeerChoice id="dht-seeker" label="Who asks" name={nodes.seeker} onPick={choose} />
        <button type="submit" class="primary" disabled={!isReady}>
          Look it up
        </button>
      </form>
      <Problem>{nodes.problem}</Problem>
      <Links page="dht" group={nodes} focus={nodes.seeker} highlight="has a copy" onPick={choose}>
        A lookup asks several neighbours at once. One that has no copy passes it on towards the key.
      </Links>
      <Panel id="dht-record" title="The record">
        {nodes.place ? (
          <Record nodes={nodes} place={nodes.place} />
        ) : (
          <div class="outcome">
            <Progress group={nodes} />
          </div>
        )}
      </Panel>
    </div>
  )
}

function Record({ nodes, place }: { nodes: DhtNodes; place: Place }) {
  const [latest, ...earlier] = nodes.lookups
  const holders = NAMES.filter((name) => nodes.hasCopy(name))

  return (
    <>
      <dl>
        <dt>Value</dt>
        <dd>{`“${RECORD_VALUE}”`}</dd>
        <dt>Key</dt>
        <dd>
          <code id="dht-key">{place.key}</code>
          <small>{`The hash of ${AUTHOR}’s id and the name “${RECORD_NAME}”.`}</small>
        </dd>
        <dt>Shard</dt>
        <dd>
          <ol class="shards" aria-label="The edge’s shards">
            {place.shards.map((root) => (
              <li key={root} aria-current={root === place.shard ? 'true' : undefined}>
                {root}
              </li>
            ))}
          </ol>
          <small>
            In binary, the key begins with{' '}
            <code>
              <mark>{place.shard}</mark>
              {place.firstBits.slice(place.shard.length)}
            </code>
            . A shard that fills up splits by the next bit.
          </small>
        </dd>
        <dt>Copies</dt>
        <dd id="dht-copies">{LIST.format(holders) || 'None yet'}</dd>
      </dl>
      <div class="outcome" role="status">
        {latest ? <Outcome lookup={latest} /> : 'Looking it up…'}
      </div>
      <ol class="earlier" aria-label="Earlier lookups">
        {earlier.map((lookup) => (
          <li key={lookup.id}>
            <Outcome lookup={lookup} />
          </li>
        ))}
      </ol>
    </>
  )
}

function Outcome({ lookup }: { lookup: Lookup }) {
  return (
    <p>
      <b>{`${lookup.seeker} found “${lookup.value}” in ${latency(lookup.tookMs)}.`}</b>{' '}
      {describeAnswers(lookup)}
    </p>
  )
}

function describeAnswers({ seeker, isEdgeCut, answeredBy }: Lookup): string {
  const peers = LIST.format(answeredBy)
  if (!isEdgeCut) {
    return peers === '' ? 'The edge answered.' : `The edge answered, and so did ${peers}.`
  }

  return peers === ''
    ? `Without the edge, ${seeker} used a copy of their own, or one from outside this tab.`
    : `Without the edge, ${peers} answered.`
}
