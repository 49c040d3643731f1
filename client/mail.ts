// The entry point of `waypost/mail`.

export { disablePush, enablePush, mail } from './mail/index.ts'
