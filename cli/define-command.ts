// Builds a command's argument parser and its `--help` page from one declaration of its syntax.

import { type ParseArgsOptionsConfig, parseArgs } from 'node:util'
import { CommandError, helpHint } from './command-error.ts'
import { say } from './output.ts'

export interface Command {
  readonly summary: string
  run(name: string, args: string[]): Promise<void> | void
}

export interface Option {
  readonly help: string
  /** The placeholder for its value, such as `<port>`. An option without one is a flag. */
  readonly value?: string
  readonly isRepeatable?: true
}

/** An option's parsed type: a list if it repeats, a string, or a boolean for a flag. */
type Value<Declared> = Declared extends { readonly isRepeatable: true }
  ? string[]
  : Declared extends { readonly value: string }
    ? string
    : boolean

type Values<Options> = { readonly [Name in keyof Options]?: Value<Options[Name]> }

export interface Definition<Options> {
  readonly summary: string
  /** The positional arguments, such as `<url> [file]`. `...` lets the last one be repeated. */
  readonly args: string
  readonly details: string
  readonly options: Options
  run(args: readonly string[], values: Values<Options>): Promise<void> | void
}

export function command<const Options extends Record<string, Option>>(
  definition: Definition<Options>,
): Command {
  return {
    summary: definition.summary,
    run(name, args) {
      if (args.includes('--help') || args.includes('-h')) {
        say(helpPage(name, definition))
        return
      }

      const { positionals, values } = parse(name, definition, args)
      return definition.run(positionals, values as Values<Options>)
    },
  }
}

type Syntax = Omit<Definition<Record<string, Option>>, 'run'>

function parse(name: string, syntax: Syntax, args: string[]) {
  const options: ParseArgsOptionsConfig = {}
  for (const [option, { value, isRepeatable = false }] of Object.entries(syntax.options)) {
    options[option] = { type: value === undefined ? 'boolean' : 'string', multiple: isRepeatable }
  }

  const parsed = parseArgs({ args, options, allowPositionals: true })

  const declaredCount = syntax.args.split(' ').filter(Boolean).length
  const isLastRepeatable = syntax.args.endsWith('...')
  const extra = parsed.positionals[declaredCount]
  if (extra !== undefined && !isLastRepeatable) {
    throw new CommandError(`Unexpected argument "${extra}".`, helpHint(name))
  }

  return parsed
}

function helpPage(name: string, { summary, args, details, options }: Syntax): string {
  const allOptions = Object.entries<Option>({ ...options, help: { help: 'Show this page' } })
  const lines = allOptions.map(([option, { help, value = '' }]) => {
    const usage = `--${option} ${value}`
    return `  ${usage.padEnd(20)} ${help}`
  })

  return [
    `Usage: npx waypost ${name} ${args} [options]`,
    `${summary}.\n${details}`,
    lines.join('\n'),
  ].join('\n\n')
}
