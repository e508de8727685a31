// The console's own sentences for the errors whose messages give advice on the API's fields or the command's options.
//
// They are chosen by an error's code and fields. Every other message is shown as it is, and none is taken apart.

const NEVER_APPLIES = 40005;
const UNLIKELY_NAME = 40006;
const NO_ACCESS_CONTROL = 40914;
const ADVICE_BY_CAUSE = new Map([
  ["pattern", ": the only patterns are a prefix, such as 'pay-*', and * for all names"],
  ["default_quota", ": write one exact name, or set the default quota by leaving Name empty"],
]);

/** Returns what to show for the body of an error. */
export function inConsoleWords({ error_code, message = "", reason, cause }) {
  const flaw = reason + (ADVICE_BY_CAUSE.get(cause) ?? "");
  switch (error_code) {
    case NEVER_APPLIES:
      return reason ? flaw : message;
    case UNLIKELY_NAME:
      return reason ? `${flaw}; if you mean exactly that name, tick “Match literally”` : message;
    case NO_ACCESS_CONTROL:
      return "the cluster has no access control, so this ACL would do nothing: choose “Report” at the top of this page first";
    default:
      return message;
  }
}
