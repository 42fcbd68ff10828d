/* Makes a statically linked glibc independent of the machine that it runs on. */
#include <nss.h>
#include <string.h>
#include <sys/random.h>

/* A static glibc still loads the modules that /etc/nsswitch.conf names, such as `myhostname` or `mdns4`. They belong to the
 * machine's own glibc and may crash with another one. This restricts lookups to the sources that are built in. */
__attribute__((constructor)) static void use_built_in_sources(void)
{
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
}

/* The crate `getrandom` looks for getrandom(2) with dlsym, which finds nothing in a static binary; it would then need
 * /dev/urandom. The linker's --wrap=dlsym sends that lookup here. */
void *__wrap_dlsym(void *handle, const char *name)
{
    (void)handle;
    return strcmp(name, "getrandom") == 0 ? (void *)getrandom : NULL;
}
