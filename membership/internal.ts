/** What the store and the test kit need from membership beyond its public API. Not exported by the package. */
export { optionChecks as membershipChecks } from './base/option-validation.ts'
export { factoryChecks } from './factories.ts'
export { WaitingNotice } from './joining/waiting-notice.ts'
export { checkLeaveOptions } from './membership.ts'
export { bitsOf, type Report, createReport as reportBy } from './protocol/alerts.ts'
export { member as memberSchema } from './protocol/fields.ts'
export { validateMessage } from './protocol/messages.ts'
export type { ConsensusMessage } from './protocol/consensus-messages.ts'
