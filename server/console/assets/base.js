// The behaviour of all pages, selected by attributes:
//
//   form[method=post]  Sent by fetch. An error appears in the form, which keeps its input.
//   data-target        On a form or its button: the selector of the element that gets a fragment.
//   data-confirm       On a form or its button: a question to ask first.
//   data-enter         On a field: the value of the button that Enter presses, in a form with several. Without a value, and in the form's other fields, Enter does nothing.
//   [name=review]      In a form: the server answers with a review, and the form is sent again if the person agrees.
//   data-unsaved       On a form: warns before its input is lost.
//   data-load          Its content becomes the fragment at this address.
//   data-secret        Removed after a while, and when the page is left.
//   data-once          Removed only when the page is left, because it cannot be fetched again.
//   data-link          Its text is a relative address, which is made absolute.
//   data-exact         Its text as a JSON string, because HTML changes line ends.
//   .after-denial      In a form: hidden until one of its requests is denied.
//   data-api           On a field: the API's name for it, if that differs. Errors show the field's label in its place.
//   data-copy          On a button: copies the text of the element before it.
//   data-fold          On a button: shows and hides the `.folded` element after it.
//
// Events: "keyward:content" on inserted HTML; "keyward:refused" on a form, with the error's `code` and a `retry` function.
// `retry(accept)` repeats a request, and accepts the harm that a refusal has listed.
"use strict";

const keyward = (() => {
  const SECRET_VISIBLE_MS = 60_000;
  const UNITS = [["year", 31_536_000], ["month", 2_592_000], ["day", 86_400], ["hour", 3600], ["minute", 60]];
  const root = document.documentElement;
  const session = () => document.querySelector("meta[name=csrf-token]");
  const unsaved = new Set();

  function element(tag, properties, ...children) {
    const created = Object.assign(document.createElement(tag), properties);
    created.append(...children);
    return created;
  }

  function announce(text) {
    document.getElementById("announcements").textContent = text;
  }

  /** Sends a request; a POST if it has a body. Repeats it if the same person has logged in again in another tab. */
  async function send(address, body) {
    const attempt = (to, form) =>
      fetch(to, { method: form ? "POST" : "GET", body: form, headers: { "X-Keyward-CSRF": session()?.content ?? "none" } });
    const response = await attempt(address, body);
    if (response.status !== 401 || !session()) return response;
    const current = await attempt("session");
    const [person, token] = current.ok ? await current.json() : [];
    // A logout ends the browser's session, whoever has it now.
    const mayRepeat = address === "logout" ? current.ok : person === session().dataset.person;
    if (!mayRepeat || token === session().content) return response;
    session().content = token;
    return attempt(address, body);
  }

  function showTime(time) {
    const date = new Date(time.dateTime);
    const two = (number) => String(number).padStart(2, "0");
    const offset = Math.abs(date.getTimezoneOffset());
    const sign = date.getTimezoneOffset() > 0 ? "-" : "+";
    const zone = offset === 0 ? "UTC" : `UTC${sign}${two(Math.floor(offset / 60))}:${two(offset % 60)}`;
    const day = `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())}`;
    const local = `${day} ${date.toTimeString().slice(0, 8)} ${zone}`;
    if (!("relative" in time.dataset)) {
      time.textContent = local;
      return;
    }
    const seconds = (date - Date.now()) / 1000;
    const [unit, length] = UNITS.find(([, size]) => Math.abs(seconds) >= (size > 86_400 ? 3 * size : size)) ?? [];
    const soon = seconds > 5 ? "in under a minute" : "just now";
    time.textContent = unit ? new Intl.RelativeTimeFormat("en").format(Math.round(seconds / length), unit) : soon;
    time.title = `${local} (${time.dateTime})`;
  }

  /** Stacks the cells of each table that is too wide, with their headings beside them. */
  function fitTables() {
    for (const region of document.querySelectorAll(".scroll")) {
      region.classList.remove("stacked");
      if (region.scrollWidth <= region.clientWidth) continue;
      region.classList.add("stacked");
      const headings = [...region.querySelectorAll("thead th")].map((cell) => (cell.querySelector(".sr") ? "" : cell.textContent));
      for (const cell of region.querySelectorAll("td")) {
        if (headings[cell.cellIndex]) cell.dataset.heading = headings[cell.cellIndex];
      }
    }
  }

  function prepare(container) {
    container.querySelectorAll("time[datetime]").forEach(showTime);
    container.querySelectorAll("[data-load]").forEach(load);
    container.querySelectorAll("[data-secret]").forEach((secret) => setTimeout(() => secret.remove(), SECRET_VISIBLE_MS));
    container.querySelectorAll("[data-link]").forEach((link) => (link.textContent = new URL(link.textContent, location.href)));
    container.querySelectorAll("[data-exact]").forEach((value) => (value.textContent = JSON.parse(value.dataset.exact)));
    fitTables();
    container.dispatchEvent(new CustomEvent("keyward:content", { bubbles: true }));
  }

  /** Shows a response in `target`. Only the console's own HTML is parsed: a proxy may answer with anything. */
  async function show(target, response) {
    const isOwn = response?.headers.get("Content-Type")?.startsWith("text/html") && response.headers.has("Content-Security-Policy");
    if (isOwn) {
      target.innerHTML = await response.text();
    } else {
      const cause = response ? `The server answered with status ${response.status}.` : "The server did not answer.";
      target.replaceChildren(element("div", { className: "notice bad" }, `${cause} If you made a change, check whether it took effect.`));
    }
    if (target.querySelector("[data-code=SESSION_ENDED]")) {
      const link = element("a", { href: "login", target: "_blank" }, "Log in again in a new tab");
      target.querySelector(".notice")?.append(element("p", {}, link, ", then repeat this here."));
    }
    prepare(target);
  }

  async function load(target) {
    target.setAttribute("aria-busy", "true");
    await show(target, await send(target.dataset.load).catch(() => null));
    target.removeAttribute("aria-busy");
  }

  async function ask(question, label) {
    const buttons = [element("button", { value: "" }, "Cancel"), element("button", { value: "yes", className: "primary" }, label)];
    const form = element("form", { method: "dialog", className: "stack" }, element("p", { id: "question" }, question));
    form.append(element("div", { className: "actions" }, ...buttons));
    return (await answer(document.body.appendChild(element("dialog", {}, form)))) === "yes";
  }

  /** Opens a dialog, and gives the value of the button that closes it; empty for none. */
  function answer(dialog) {
    dialog.setAttribute("aria-labelledby", "question");
    dialog.showModal();
    return new Promise((resolve) => {
      dialog.addEventListener("close", () => {
        dialog.remove();
        resolve(dialog.returnValue);
      });
    });
  }

  /** The offer ends with the next input, so that only what was refused can be forced. */
  function offerForce(harm, retry) {
    const notice = harm.closest(".notice");
    const button = element("button", { type: "button", className: "small danger", onclick: () => retry(harm.dataset.accept) }, "Force it");
    const offer = notice.appendChild(element("p", {}, button));
    notice.closest("form")?.addEventListener("input", () => offer.remove(), { once: true });
  }

  /** Replaces the API's names of a form's fields with their labels. */
  function nameFields(error, form) {
    const fields = [...form.querySelectorAll("[name]")];
    const labels = new Map();
    for (const field of fields) {
      const label = field.type === "radio" ? field.closest("fieldset")?.querySelector("legend") : field.labels?.[0];
      const text = [...(label?.childNodes ?? [])].find((node) => node instanceof Text && node.data.trim())?.data.trim();
      if (text) for (const name of [field.name, field.dataset.api]) labels.set(name, text);
    }
    // An error that quotes what was typed, such as a group named "groups", means no field.
    for (const field of fields) if (field.type === "text") labels.delete(field.value.trim());

    // A name is code, is quoted, or has an underscore. A command matches as a whole, and so stays.
    const name = /"([^"]*)"|'(\w+)'|(?<![^\s(])([a-z]+(?:_[a-z]+)+)(?![\w=/-])/g;
    const replace = (whole, ...groups) => {
      const label = labels.get(groups.slice(0, 3).join(""));
      return label ? `“${label}”` : whole;
    };
    for (const line of error.querySelectorAll(".notice > p")) {
      for (const part of [...line.childNodes]) {
        if (part instanceof Text) part.data = part.data.replace(name, replace);
        else if (part.matches("code") && labels.has(part.textContent)) part.replaceWith(`“${labels.get(part.textContent)}”`);
      }
    }
  }

  /** Shows the error of a response in a form. */
  async function refuse(form, response, retry) {
    if (response?.status === 403) form.closest("form")?.classList.add("denied-once");
    const error = form.appendChild(element("div", { className: "form-error", role: "alert" }));
    await show(error, response);
    nameFields(error, form.closest("form") ?? form);
    error.scrollIntoView({ block: "nearest" });
    const code = error.querySelector("[data-code]")?.dataset.code;
    const harm = error.querySelector("[data-accept]");
    if (harm) offerForce(harm, retry);
    form.dispatchEvent(new CustomEvent("keyward:refused", { bubbles: true, detail: { code, retry } }));
  }

  async function submit(form, button, accept) {
    if (form.hasAttribute("aria-busy")) return;
    form.querySelector(":scope > .form-error")?.remove();
    form.setAttribute("aria-busy", "true");
    const address = button?.getAttribute("formaction") ?? form.getAttribute("action");
    const body = new URLSearchParams(new FormData(form, button));
    if (accept) {
      body.set("accept", accept);
      body.delete("review");
    }
    const response = await send(address, body).catch(() => null);
    const next = response?.headers.get("X-Keyward-Location");
    if (next) {
      unsaved.delete(form);
      location.assign(next);
      return;
    }
    const release = () => form.removeAttribute("aria-busy");
    if (!response?.ok) {
      release();
      return refuse(form, response, (more = accept) => submit(form, button, more));
    }
    if (body.has("review")) {
      const dialog = document.body.appendChild(element("dialog", {}));
      await show(dialog, response).finally(release);
      const shown = await answer(dialog);
      return shown && submit(form, button, shown);
    }
    const selector = button?.dataset.target ?? form.dataset.target;
    const target = selector ? document.querySelector(selector) : form.parentElement;
    await show(target, response).finally(release);
    if (!target.hasAttribute("tabindex")) target.tabIndex = -1;
    (target.querySelector("[autofocus]") ?? target).focus();
  }

  /** Copies a text, or the promise of one: Safari permits that only during the click. */
  async function copy(text, button) {
    if (!navigator.clipboard) throw new Error("Browsers permit copying only over HTTPS.");
    const blob = Promise.resolve(text).then((value) => new Blob([value], { type: "text/plain" }));
    await navigator.clipboard.write([new ClipboardItem({ "text/plain": blob })]);
    flash(button, "Copied");
  }

  function flash(button, text) {
    const label = button.firstChild ?? button.appendChild(new Text());
    button.dataset.label ??= label.textContent;
    label.textContent = text;
    announce(text);
    setTimeout(() => (label.textContent = button.dataset.label), 2000);
  }

  function switchTheme() {
    const isDark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
    root.dataset.theme = isDark ? "light" : "dark";
    localStorage.setItem("keyward-theme", root.dataset.theme);
  }

  document.addEventListener("submit", async (event) => {
    const { target: form, submitter: button } = event;
    if (event.defaultPrevented || form.getAttribute("method") !== "post") return;
    event.preventDefault();
    const question = button?.dataset.confirm ?? form.dataset.confirm;
    if (!question || (await ask(question, button?.firstChild?.textContent ?? "Continue"))) await submit(form, button);
  });
  document.addEventListener("click", ({ target }) => {
    const button = target.closest("button");
    if (button?.matches("[data-copy]")) copy(button.previousElementSibling.textContent, button).catch(() => flash(button, "Not copied"));
    if (button?.matches("[data-theme-switch]")) switchTheme();
    if (button?.matches("[data-sections], [data-fold]")) button.ariaExpanded = button.ariaExpanded !== "true";
  });
  document.addEventListener("input", ({ target }) => {
    if (target.form?.matches("[data-unsaved]")) unsaved.add(target.form);
  });
  document.addEventListener("keydown", (event) => {
    const { key, isComposing, target } = event;
    if (key !== "Enter" || isComposing || !target.matches("form:has([data-enter]) input")) return;
    // The browser would press the first button. From a checkbox, Chromium even skips a disabled one.
    event.preventDefault();
    if (target.dataset.enter) target.form.querySelector(`button[value="${target.dataset.enter}"]`)?.click();
  });
  document.addEventListener("keydown", (event) => {
    const search = document.getElementById("search");
    if (event.key !== "/" || !search || event.target.matches("input, textarea, select")) return;
    event.preventDefault();
    search.select();
  });
  document.addEventListener("DOMContentLoaded", () => prepare(document.body));
  document.addEventListener("toggle", fitTables, true);
  addEventListener("resize", fitTables);
  addEventListener("beforeunload", (event) => {
    if ([...unsaved].some((form) => form.isConnected && form.matches("[data-unsaved]"))) event.preventDefault();
  });
  addEventListener("pagehide", () => document.querySelectorAll("[data-secret], [data-once]").forEach((secret) => secret.remove()));
  addEventListener("pageshow", (event) => event.persisted && location.reload());

  try {
    const theme = localStorage.getItem("keyward-theme");
    if (theme) root.dataset.theme = theme;
  } catch {
    // The browser blocks storage; the system's theme applies.
  }

  return { announce, answer, ask, copy, element, prepare, refuse, send, show, submit };
})();
