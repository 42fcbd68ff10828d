
// Single sign-on, the renewal of the session's token, and the dialog for a second factor.
(() => {
  const STEP_UP = "STEP_UP_REQUIRED";
  const RENEWAL_RETRY_S = 30;
  const { element } = keyward;
  let renewAt = Infinity;

  const scheduleRenewal = (seconds) => (renewAt = Date.now() + Number(seconds ?? Infinity) * 1000);

  /** Runs only when the person does something, so that a session left open expires. */
  async function renew() {
    if (Date.now() < renewAt) return;
    scheduleRenewal(RENEWAL_RETRY_S);
    const response = await keyward.send("session-renew", new URLSearchParams()).catch(() => null);
    if (response?.ok) scheduleRenewal(await response.json());
  }

  /** Asks for a code, and calls `retry` once it is accepted. */
  async function stepUp(retry) {
    const response = await keyward.send("step-up").catch(() => null);
    if (document.getElementById("step-up-title")) return;
    const content = element("div", {});
    const cancel = element("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
    const title = element("h2", { id: "step-up-title" }, "This needs a recent second factor");
    const actions = element("div", { className: "actions" }, cancel);
    const dialog = document.body.appendChild(element("dialog", {}, element("div", { className: "stack" }, title, content, actions)));
    dialog.setAttribute("aria-labelledby", title.id);
    dialog.addEventListener("close", () => dialog.remove());
    await keyward.show(content, response);
    const form = content.querySelector("form");
    if (form) {
      const verify = actions.appendChild(element("button", { className: "primary" }, "Verify"));
      verify.setAttribute("form", form.id);
      form.addEventListener("submit", async (event) => {
        event.preventDefault();
        if (form.hasAttribute("aria-busy")) return;
        form.setAttribute("aria-busy", "true");
        form.querySelector(".form-error")?.remove();
        const result = await keyward.send("step-up", new URLSearchParams(new FormData(form))).catch(() => null);
        form.removeAttribute("aria-busy");
        if (!result?.ok) return keyward.refuse(form, result);
        // A person who has cancelled meanwhile no longer wants the action.
        if (!dialog.open) return;
        dialog.close();
        retry();
      });
    }
    dialog.showModal();
  }

  /** Replaces the API's advice for the command line with a button. */
  function offerStepUp(notice, retry) {
    const button = element("button", { type: "button", className: "small", onclick: () => stepUp(retry) }, "Enter a code");
    notice.replaceChildren(element("p", {}, "This needs a recent second factor."), button);
  }

  /** Posts the provider's code. The address changes first: the code leaves the history, and relative links work. */
  function finishSingleSignOn(form) {
    const again = document.getElementById("again");
    again.href = new URL(form.dataset.callback, location).href;
    // Browsers resolve the icon's relative address again after the change.
    const icon = document.querySelector("link[rel=icon]");
    icon.setAttribute("href", icon.href);
    history.replaceState(null, "", again.href);
    keyward.submit(form);
  }

  document.addEventListener("keyward:content", ({ target }) => {
    for (const notice of target.querySelectorAll(`[data-code=${STEP_UP}]`)) offerStepUp(notice, () => location.reload());
  });
  document.addEventListener("keyward:refused", ({ target, detail }) => {
    if (detail.code !== STEP_UP || !detail.retry) return;
    offerStepUp(target.querySelector(`[data-code=${STEP_UP}]`), detail.retry);
    stepUp(detail.retry);
  });
  document.addEventListener("DOMContentLoaded", () => {
    const address = document.querySelector("input[name=console]");
    if (address) address.value = new URL(".", location).href;
    const callback = document.querySelector("form[data-callback]");
    if (callback) finishSingleSignOn(callback);
    // A late renewal would overwrite the cookie of a new login.
    if (document.querySelector(".login")) return;
    scheduleRenewal(document.querySelector("meta[name=csrf-token]")?.dataset.renewIn);
    renew();
    for (const type of ["input", "wheel", "touchmove", "keyward:content"]) addEventListener(type, renew, { passive: true });
  });
})();

// The token of a shared secret or an invitation is the fragment of its link. Only a button uses it up.
if (/\/(shared|invitation)$/.test(location.pathname)) {
  const token = location.hash.slice(1);
  document.addEventListener("formdata", ({ target, formData }) => {
    if (target.matches("[data-token]")) formData.set("token", token);
  }, true);
  document.addEventListener("DOMContentLoaded", () => document.querySelectorAll("[data-at-once]").forEach((form) => keyward.submit(form)));
  // Another link in the same tab changes only the fragment.
  addEventListener("hashchange", () => location.hash !== "#content" && location.reload());
}
