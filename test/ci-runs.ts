// The long runs that CI starts, each at its smallest useful size, so that none goes stale. An entry
// holds the arguments of `npm run test:long`. A test checks that this file names every run.
//
// The lanes run side by side, and the runs of a lane one after another. Only the simulations keep a
// core busy, while the other two lanes mostly wait.

import { expandBraces } from './suites.ts'

const expand = (...patterns: string[]) => patterns.flatMap(expandBraces)

export const LANES = {
  /** Every run that uses the NAT emulator belongs here, because they share its namespaces. */
  nats: expand(
    'nat --{pairs,failover,lan,turn,doctor}',
    'node --pairs',
    'node --prediction 1',
    'media --{nat,turn,refused}',

    // These rebuild dist/, which must not happen while the emulator's edge is using it.
    'conformance --{publint,types}',
  ),

  edges: expand(
    'agreement --real-edge 4',
    'compute --tasks 100',
    'compute --training 8',
    'core --{outages,visitors,storage} 4',
    'core --real-room 30',
    'dht --kills 1',
    'dht --records 500',
    'documents --kills 4',
    'documents --opening',
    'drain --drain 4',
    'mail --{kills,cuts,clients} 1',
    'mail --edges 4',
    'media --firefox',
    'media --{restarts,people} 2',
    'node --speed 1',
    'private --cost 5',
    'recovery --drill 50',
    '{parties,peerjs,tracker,y-webrtc} --hostile-frames 300',
    '{parties,peerjs,tracker,y-webrtc} --slow-readers 1',
    '{parties,peerjs,tracker,y-webrtc} --pages 3',
  ),

  simulations: expand(
    'agreement --safety 200',
    'agreement --verifiers 1',
    'agreement --{below-third-of-64,third-of-64,fifth-disagrees} 3',
    'agreement --speed-{4,16,64} 20',
    'compute --losses 50',
    'core --{clients,streams} 20',
    'core --client-trace',
    'core --crowded-room 30',
    'core --overloaded-room 6',
    'documents --{schedules,typists,acl} 2',
    'documents --trace',
    'mesh --{calm,churn,short,measured,absent,edge-away,drops,lies,lies-short} 100',
    'mesh --{absent,lies,drops}-thorough 100',
    'mesh --{lies,drops}-one-path 100',
    'mesh --sybils-{8,20} 100',
    'mutation --quotes',
    'private --{senders,correlation} 10',
    'private --probing 1',
    'private --loss 100',
    'topics --{tree,tree-small-objects,tree-large-objects,speed-tree} 300',
    'topics --{mesh,droppers,phones,phones-droppers,queues,edge-lost,churn,speed} 100',
    'topics --silent-{third,most} 150',
    'topics --{few,most}-hostile 33',
  ),
}

/** The other runs, by reason. A feature's name stands for all of its runs that are in no lane. */
export const LEFT_OUT = {
  'a test in CI is its smallest size': expand('core --{properties,fuzz,crowd}', 'year --months'),
  'CI runs only the short scenario': ['faults'],
  'CI lacks the tool, and checks the recorded results or corpus': ['proofs', 'fuzz', 'mutation'],
  'CI lacks miniupnpd': ['node --home'],
  'it judges latency under load, so it needs the machine to itself': expand(
    'compute --chat',
    'connections --{game,call}',
    'core --flood',
    'media --line',
    'protection --{flood,strangers}',
  ),
  'it installs or builds whole applications': expand(
    'conformance --{webpack,next,sveltekit,cloudflare}',
    'examples --{deploy,file}',
    'project --tutorial',
    'tracker --webtorrent',
  ),
  'it has no short form': expand(
    'conformance --{private,suspended}',
    'peer --{real,simulated}',
    'private --tabs',
    'topics --nats',
  ),
}
