#!/usr/bin/env node
// The entry point of the `waypost` command. It chooses a command from commands.ts, and prints
// expected failures without a stack trace.

import { VERSION } from '../protocol/core/base/version.ts'
import { COMMANDS } from './commands.ts'
import { CommandError, helpHint } from './terminal.ts'
import { isAtLeast, NODE_VERSION_MIN } from './tools.ts'

const summaries = Object.entries(COMMANDS).map(
  ([name, { summary }]) => `  ${name.padEnd(10)} ${summary}\n`,
)
const USAGE = `Usage: npx waypost <command>\n\n${summaries.join('')}\n${helpHint('<command>')}\n`

const words = process.argv.slice(2)
// `help init` means `init --help`.
const [name = '--help', ...args] = words[0] === 'help' ? [...words.slice(1), '--help'] : words

async function run(): Promise<void> {
  if (name === '--version' || name === '-v') {
    process.stdout.write(`${VERSION}\n`)
    return
  }

  if (['help', '--help', '-h'].includes(name)) {
    process.stdout.write(USAGE)
    return
  }

  const command = Object.hasOwn(COMMANDS, name) ? COMMANDS[name] : undefined
  if (command === undefined) {
    throw new CommandError(`There is no command "${name}".`, USAGE)
  }

  // `predeploy` runs inside `wrangler deploy`, often on a build service that chooses its own Node.
  if (name !== 'predeploy' && !isAtLeast(process.versions.node, NODE_VERSION_MIN)) {
    throw new CommandError(
      `Waypost needs Node ${NODE_VERSION_MIN} or newer, and this is ${process.versions.node}.`,
      'Install a newer one from nodejs.org or conda-forge.',
    )
  }

  await command.run(name, args)
}

// Node warns of every WebCrypto algorithm that it considers experimental, and of deprecated calls
// in the tools that we load. The user can change neither, so we print only the other warnings.
process.removeAllListeners('warning')
process.on('warning', ({ name, message }) => {
  if (name !== 'ExperimentalWarning' && name !== 'DeprecationWarning') {
    process.stderr.write(`${name}: ${message}\n`)
  }
})

function fail(error: unknown): never {
  if (error instanceof CommandError) {
    process.stderr.write(`\n${error.message}\n${error.hint}\n`)
    process.exit(1)
  }

  if (isParseError(error)) {
    // The rest of Node's message is about arguments that begin with a dash.
    const [problem] = error.message.split('. To specify a positional argument')
    process.stderr.write(`\n${problem}\n${helpHint(name)}\n`)
    process.exit(1)
  }

  throw error
}

function isParseError(error: unknown): error is Error {
  return error instanceof Error && 'code' in error && `${error.code}`.startsWith('ERR_PARSE_ARGS')
}

run().then(() => process.exit(), fail)
