// The long runs as CI starts them. The first lane shows that peers connect behind any NAT. Most
// other runs are tiny, because they are only here so that they cannot go stale.
//
// An entry holds arguments of `npm run test:long`, to which CI adds `--seed 1 --brief`. A test
// checks that every run has one. All lanes but the last run side by side, and the entries of a lane
// one after another.

import { expandBraces } from './suites.ts'

const expand = (...patterns: string[]) => patterns.flatMap(expandBraces)

/** Each of these is one program, whose runs only name its input. Its smallest size is one input. */
export const ONE_PROGRAM = ['faults', 'fuzz', 'mutation', 'proofs']

export const LANES = {
  nats: expand(
    'nat --{failover,pairs}',

    // These all write dist/node-agent.js.
    'node --{speed 1,home,prediction 1,pairs}',
  ),

  browsers: expand(
    'nat --{lan,turn,doctor}',
    'media --{nat,turn}',
    'connections --{game,call}',
    'media --firefox --restarts 1 --people 2',
    'core --visitors 2',
    'documents --kills 2',
  ),

  edges: expand(
    'drain --drain 4',
    'agreement --real-edge 4',
    'core --{outages 4,real-room 5,flood 10}',
    'dht --{kills 1,records 500}',
    'documents --{opening,feeds 200}',
    'faults --relay-request',
    'mail --kills 1 --cuts 1 --clients 1',
    'mail --edges 16',
    'node --exit 1000',
    'peer --real 0 --simulated 0',
    'protection --flood 4 --strangers 4',
    'recovery --drill 10',
    '{parties,peerjs,y-webrtc} --hostile-frames 50 --slow-readers 1 --pages 2',
    'tracker --hostile-frames 50 --slow-readers 1 --pages 2 --webtorrent 2',
  ),

  /** Every run that builds the package in dist/, or uses that build, belongs here. */
  package: expand(
    'conformance --publint --types --bundlers 1',
    'examples --deploy 1',
    'project --tutorial',
    'company --day',
  ),

  simulations: expand(
    'agreement --{safety 200,verifiers 1,months 2000,months-of-clients 20}',
    'agreement --{below-third-of-64,third-of-64,fifth-disagrees} 3',
    'agreement --speed-{4,16,64} 20',
    'compute --losses 50',
    'core --{clients 2,streams 20,client-trace,crowded-room 30,overloaded-room 6}',
    'documents --{schedules 1,typists 2,acl 2,trace}',
    'fuzz --core 1',
    'mesh --{calm,churn,short,measured,absent,edge-away,drops,lies,lies-short} 100',
    'mesh --{absent,lies,drops}-thorough 100',
    'mesh --{lies,drops}-one-path 100',
    'mesh --sybils-{8,20} 100',
    'mutation --quotes --hpke',
    'private --{senders 10,correlation 10,probing 1,loss 20,cost 2}',
    'proofs --pair-key',
    'topics --{tree,tree-small-objects,tree-large-objects,speed-tree} 300',
    'topics --{mesh,droppers,phones,phones-droppers,queues,edge-lost,churn,speed} 100',
    'topics --silent-{third,most} 150',
    'topics --{few,most}-hostile 22',
    'year --months 3',
  ),

  /**
   * This lane starts when the others have ended. A sender paces itself by the times that it
   * measures, and the other lanes distort them.
   */
  alone: ['nat --priorities'],
}
