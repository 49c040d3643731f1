#!/usr/bin/env node
// The entry point of the `waypost` command. It parses the arguments and loads only the subcommand that was asked for.

import { extname } from 'node:path'
import { parseArgs } from 'node:util'
import { VERSION } from '../protocol/core/base/version.ts'
import { CommandError } from './command-error.ts'
import { EXAMPLES } from './examples.ts'
import { Project } from './project.ts'

const PEER_EXIT_MS = 5_000

const USAGE = `Usage: npx waypost <command>

  init [folder] [--react]            Create a small working app
  init [folder] --example cursors    Create an app from an example: ${EXAMPLES.join(', ')}
  dev [folder] [--port 8787]         Run your site, its functions and the edge on this machine.
                                     With a built folder, serve it as a deploy would.
                                     --port is the port of the edge. With --host, other devices of your network can open the app
  dev --cloud                        Run the edge as on Cloudflare: short-lived isolates, evictions, quotas and billing meters
  deploy [folder] [--dry-run]        Deploy the site, its functions and the edge to your Cloudflare account. Without a folder, Vite builds the site
  drain <url> [--undo]               Send the clients of this edge to their next one, or let them return
  doctor [url]                       Diagnose why peers do not connect
  doctor --deployed <url>            Check a deployment against its performance goals, and suggest fixes
  backup <url> <file>                Save everything that the edge stores to a file. --network limits it to one network
  restore <url> <file> [--replace]   Write a backup into the edge. Without --replace, objects that have data keep it
  restore <url> --at <time>          Roll the edge's storage back to a point in the last 30 days
  drill <url> [--count 10000]        Test backup and restore on a temporary network
  peer <url>                         Run an always-on peer. With --help, it lists its options
`

const OPTIONS = {
  react: { type: 'boolean' },
  example: { type: 'string' },
  port: { type: 'string' },
  cloud: { type: 'boolean' },
  host: { type: 'boolean' },
  'dry-run': { type: 'boolean' },
  undo: { type: 'boolean' },
  deployed: { type: 'boolean' },
  network: { type: 'string' },
  replace: { type: 'boolean' },
  only: { type: 'string' },
  at: { type: 'string' },
  count: { type: 'string' },
  help: { type: 'boolean', short: 'h' },
  version: { type: 'boolean', short: 'v' },
} as const

/**
 * Runs `waypost peer`, which parses its own options. The import path is computed so that this file still compiles if the feature is
 * deleted.
 */
async function peer(args: readonly string[]): Promise<void> {
  requireNode()
  const { runPeerCommand } = await import(`../client/node/peer/index${extname(import.meta.url)}`)
  process.exitCode = await runPeerCommand(args)
}

async function run(): Promise<void> {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: OPTIONS,
  })
  const [command, argument] = positionals
  if (values.version) return void process.stdout.write(`${VERSION}\n`)
  if (values.help || command === undefined) return void process.stdout.write(USAGE)
  if (command !== 'init') requireNode()
  switch (command) {
    case 'init': {
      const { init } = await import('./init.ts')
      return init(new Project(argument ?? '.'), values.example ?? (values.react ? 'chat-react' : 'chat'))
    }
    case 'dev': {
      const { dev } = await import('./dev.ts')
      return dev(new Project('.'), {
        folder: argument,
        port: portOf(values.port),
        isCloud: values.cloud === true,
        isShared: values.host === true,
      })
    }
    case 'deploy': {
      const { deploy } = await import('./deploy.ts')
      return deploy(new Project('.'), argument, values['dry-run'] === true)
    }
    case 'drain': {
      const { drain } = await import('./drain.ts')
      return drain(argument, values.undo === true)
    }
    case 'doctor': {
      if (values.deployed) return (await import('./doctor-deployed.ts')).doctorDeployed(argument)
      const { doctor } = await import('./doctor.ts')
      return doctor(argument ?? 'http://localhost:8787')
    }
    case 'backup':
    case 'restore':
    case 'drill': {
      // The import path is computed so that this file still compiles if the recovery feature is deleted.
      const { runRecoveryCommand } = await import(`./admin/recovery/index${extname(import.meta.url)}`)
      return runRecoveryCommand(positionals, values)
    }
    default:
      throw new CommandError(`There is no command "${command}".`, USAGE)
  }
}

function portOf(text: string | undefined): number | undefined {
  if (text === undefined) return undefined
  const port = Number(text)
  if (Number.isInteger(port) && port > 0 && port < 65_536) return port
  throw new CommandError(`"${text}" is not a port.`, 'Ports are numbers from 1 to 65535.')
}

/** wrangler and the client need Node 22.13 or newer. `init` also runs on older versions, and installs a newer one. */
function requireNode(): void {
  const [major = 0, minor = 0] = process.versions.node.split('.').map(Number)
  if (major > 22 || (major === 22 && minor >= 13)) return
  throw new CommandError(
    `Waypost needs Node 22.13 or newer. This is ${process.versions.node}.`,
    'Run `npm install --save-dev node@24` here. Then try again.',
  )
}

// Node prints a warning for every WebCrypto algorithm that it considers experimental.
process.removeAllListeners('warning')

const isPeer = process.argv[2] === 'peer'
const running = isPeer ? peer(process.argv.slice(3)) : run()
running.then(
  // The peer process normally exits by itself. The timer ends it if a socket is still waiting for an unresponsive edge.
  () => (isPeer ? setTimeout(process.exit, PEER_EXIT_MS).unref() : process.exit()),
  (error: unknown) => {
    const isExpected =
      error instanceof CommandError ||
      String((error as { code?: unknown })?.code).startsWith('ERR_PARSE_ARGS')
    if (!isExpected) throw error
    const [message] = (error as Error).message.split('. To specify a positional argument')
    process.stderr.write(`\n${message}\n${(error as Partial<CommandError>).hint ?? USAGE}\n`)
    process.exit(1)
  },
)
