// Tells a long-running command when to shut down.

const STOP_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const

interface StopOptions {
  /**
   * Lets the command outlive the script that started it, as a server should. npm is an exception,
   * because it exits on SIGTERM without passing it on.
   */
  readonly outlivesParent?: boolean
  /** Without this, a second signal of the same kind ends the process at once. */
  readonly ignoresRepeats?: boolean
}

/** Resolves when the process is told to stop, or when its parent exits. */
export function stopSignal({ outlivesParent, ignoresRepeats }: StopOptions = {}): Promise<void> {
  return new Promise((resolve) => {
    const isRunByNpm = process.env.npm_command !== undefined
    const stopWatchingParent = !outlivesParent || isRunByNpm ? onParentExit(resolve) : undefined

    // Ctrl-C often ends the parent too, which is then not the reason for stopping.
    const onSignal = () => {
      stopWatchingParent?.()
      resolve()
    }

    for (const signal of STOP_SIGNALS) {
      if (ignoresRepeats) {
        process.on(signal, onSignal)
      } else {
        process.once(signal, onSignal)
      }
    }
  })
}

const PARENT_CHECK_MS = 250

/**
 * npm does not forward SIGTERM to the command that it runs, so a long-running command also has to
 * watch its parent process. The listener must stop the command. Returns a function that ends the
 * watch.
 */
export function onParentExit(listener: () => void): () => void {
  const parent = process.ppid
  const timer = setInterval(() => {
    if (process.ppid === parent) {
      return
    }

    clearInterval(timer)
    console.error('Stopping, because the process that started this command has ended.')
    listener()
  }, PARENT_CHECK_MS)

  timer.unref()
  return () => clearInterval(timer)
}
